// Command demo shows the transactional outbox with relay in one run. An order service writes orders and
// events. A relay delivers the events, is killed at the worst moment, and a second relay takes over. A
// shipping service is killed, too, and still ships each order once. At the end the demo draws the balance.
// The two services are those of examples/orders. With --crash slot-lost or restored a disaster takes the replication slot
// as well, and the demo runs the command that the relay prints. With --crash failover a standby is promoted, and the
// relay recovers unattended.
//
//	go run ./demo
//
// The servers are temporary (internal/sandbox). The relay is the real one: its set-up commands run in
// this process. `relay run` and the shipping service run in child processes, which start this
// executable again. The plot is in run.go.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
)

// The exit codes.
const (
	exitOK          = 0
	exitFailed      = 1 // relay broke a promise, or the demo could not be finished
	exitUsage       = 2
	exitInterrupted = 130 // what a shell reports after SIGINT
)

const (
	childEnv      = "RELAY_DEMO_CHILD" // tells this executable which child process of the demo it is
	childRelay    = "relay"
	childShipping = "shipping"
)

func main() {
	os.Exit(program(os.Args, os.Stdout, os.Stderr))
}

// program is main with its arguments and outputs as parameters. In a child process it runs
// the relay, a service or a server.
func program(args []string, stdout, stderr io.Writer) int {
	sandbox.Main()
	if err := forgetSettings(); err != nil {
		_, _ = fmt.Fprintf(stderr, "demo: %v\n", err)
		return exitFailed
	}
	switch os.Getenv(childEnv) {
	case childRelay:
		// The URL has a password, so as a flag it would leave a placeholder in the commands that relay prints.
		environ := []string{databaseEnv + "=" + os.Getenv(databaseEnv)}
		return app.Main(context.Background(), append([]string{"relay"}, args[1:]...), stdout, stderr, environ)
	case childShipping:
		return runShipping(args[1:])
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	return command(ctx, args, stdout, stderr)
}

// forgetSettings removes libpq's variables from the environment: the drivers would read them, and the
// demo uses only its own servers.
func forgetSettings() error {
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "PG") {
			if err := os.Unsetenv(name); err != nil {
				return err
			}
		}
	}
	return nil
}

// usageError reports a mistake on the command line.
type usageError struct{ text string }

func (e *usageError) Error() string { return e.text }

const (
	maxEvents       = 1_000_000
	minEventsOfStep = 50
)

// command parses the flags, plays the demo and returns the exit code.
func command(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	var opts options
	cmd := &cli.App{
		Name: "demo", HelpName: "go run ./demo", UsageText: "go run ./demo [--events N] [--crash STEP] [--json] [--keep]",
		Usage: "kill a relay at the worst moment, and check that no event is lost (with temporary servers; nothing is left behind)",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "events", Value: 2000, Usage: "`number` of events to commit", Destination: &opts.events},
			&cli.StringFlag{
				Name: "crash", Value: defaultStep, Destination: &opts.crash,
				Usage: "kill the relay at this `step` on the path of an event: " + namesOf(steps()) +
					"; or let a disaster take the slot, and run what relay prints: " + namesOf(disasters()) +
					"; or promote a standby of PostgreSQL: " + failover.name,
			},
			&cli.BoolFlag{
				Name: "json", Usage: "print the balance as one JSON object on stdout, and the story on stderr", Destination: &opts.json,
			},
			&cli.BoolFlag{Name: "help", Aliases: []string{"h"}, Usage: "show this help"}, // the library's is a global variable
			&cli.BoolFlag{
				Name: "keep", Usage: "keep everything running at the end, until Ctrl-C, and print commands to try", Destination: &opts.keep,
			},
		},
		Writer: stdout, ErrWriter: stderr, HideVersion: true, HideHelp: true,
		ExitErrHandler: func(*cli.Context, error) {},
		OnUsageError:   func(_ *cli.Context, err error, _ bool) error { return &usageError{text: err.Error()} },
		Action: func(c *cli.Context) error {
			switch {
			case c.Bool("help"):
				return cli.ShowAppHelp(c)
			case c.NArg() > 0:
				return &usageError{text: fmt.Sprintf("unexpected argument %q", c.Args().First())}
			case opts.events < 1 || opts.events > maxEvents:
				return &usageError{text: fmt.Sprintf("--events %d: choose a number from 1 to %d", opts.events, maxEvents)}
			case opts.crash != defaultStep && opts.events < minEventsOfStep:
				return &usageError{text: fmt.Sprintf("--events %d: --crash %s needs at least %d", opts.events, opts.crash, minEventsOfStep)}
			}
			return play(c.Context, opts, stdout, stderr)
		},
	}
	return report(ctx, stderr, cmd.RunContext(ctx, args))
}

// report prints an error for a person and returns the exit code.
func report(ctx context.Context, stderr io.Writer, err error) int {
	var usage *usageError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &usage):
		_, _ = fmt.Fprintf(stderr, "demo: %v\n  try: go run ./demo --help\n", err)
		return exitUsage
	case ctx.Err() != nil:
		_, _ = fmt.Fprintln(stderr, "demo: interrupted; servers, processes and folders are removed")
		return exitInterrupted
	case errors.Is(err, sandbox.ErrNoPostgres):
		_, _ = fmt.Fprintf(stderr, "demo: %s\n"+
			"  the demo needs PostgreSQL 14 to 19 on this machine: install it (apt install postgresql, brew install postgresql@17),\n"+
			"  or name the folder that holds initdb and postgres: RELAY_SANDBOX_POSTGRES=/usr/lib/postgresql/17/bin go run ./demo\n",
			oneLine(err))
	case !errors.Is(err, errBalance): // the story has reported that one
		_, _ = fmt.Fprintf(stderr, "demo: %v\n", err)
	}
	return exitFailed
}

func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
