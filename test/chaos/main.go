// Command chaos shows that relay loses, doubles and reorders no event, whatever fails. It runs real relays, a real
// PostgreSQL, a real JetStream and concurrent writers, and causes faults at random moments.
//
//	go run ./test/chaos --seconds 60
//	go run ./test/chaos --seconds 1200 --rate 2000 --every 5s --spare    a soak test: do relays leak?
//	go run ./test/chaos --consumers --seconds 30                         faults in consumers; the truth is a table of effects
//	go run ./test/chaos --consumers --lasting record.json                one fault that stays, recorded for a test of the alerts
//	go run ./test/chaos --routine --seconds 400 --max-age                no faults: routine work for 400 periods of retention
//	go run ./test/chaos --logins --seconds 240                           no faults: how often do two relays log in?
//
// The seed fixes the sequence of faults and their pauses. At the end chaos compares the stream with the order of the
// commits, which a replication slot of its own has recorded.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/mutant"
	"github.com/relay/relay/test/rig"
)

const (
	childEnv  = rig.ChildEnv
	childKind = "relay"

	exitFailed = 1
	exitUsage  = 2
)

func main() {
	os.Exit(program(os.Args, os.Stdout, os.Stderr))
}

// program is main with its arguments and outputs as parameters. In a child process it runs a relay or a server.
func program(args []string, stdout, stderr io.Writer) int {
	sandbox.Main()
	if rig.IsRelay() {
		return rig.Main()
	}
	if os.Getenv(childEnv) == consumerKind {
		return replicaMain(args[1:], stderr)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	return command(ctx, args, stdout, stderr)
}

// options are the values of the flags.
type options struct {
	seconds int
	seed    uint64
	every   time.Duration
	rate    int
	json    bool
	relay   string
	mutant  string
	mutants bool
	only    string
	logs    string
	cluster bool
	foreign bool
	single  bool
	purge   bool
	spare   bool
	shared  bool
	fence   string

	streamed bool

	consumers bool
	lasting   string
	logins    bool
	routine   bool
	maxAge    bool
	source    string

	script func(*world, context.Context) error // replaces the load and the random faults
}

var errUsage = errors.New("see: go run ./test/chaos --help")

// takesOnly returns an error if the flag of a mode is set together with one that the mode does not take.
func takesOnly(c *cli.Context, mode string, flags ...string) error {
	other := func(flag string) bool { return flag != mode && !slices.Contains(flags, flag) }
	if c.Bool(mode) && slices.ContainsFunc(c.FlagNames(), other) {
		return fmt.Errorf("--%s takes only --%s", mode, strings.Join(flags, ", --"))
	}
	return nil
}

func command(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	var opts options
	cmd := &cli.App{
		Name: "chaos", HelpName: "go run ./test/chaos",
		UsageText: "go run ./test/chaos [--seconds N] [--seed S] [--every D] [--rate N] [--cluster] [--foreign] [--single] [--purge] " +
			"[--shared] [--streamed] [--fence MODE] [--only TEXT] [--spare] [--relay PATH | --mutant NAME | --mutants] [--consumers [--lasting FILE]] " +
			"[--routine [--max-age] [--source FOLDER]] [--logins] [--json]",
		Usage: "kill, freeze and cut off relays and servers, then check that no event is lost, doubled or out of order",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "seconds", Value: 60, Usage: "cause faults for this `number` of seconds", Destination: &opts.seconds},
			&cli.Uint64Flag{Name: "seed", Usage: "`number` that fixes the sequence of faults; 0 = random", Destination: &opts.seed},
			&cli.DurationFlag{Name: "every", Value: 2 * time.Second, Usage: "mean `time` between two faults", Destination: &opts.every},
			&cli.IntFlag{
				Name: "rate", Value: 500, Destination: &opts.rate,
				Usage:       "`number` of events that are written per second",
				DefaultText: fmt.Sprintf("500, or %d for the faults of --consumers", consumersRate),
			},
			&cli.StringFlag{Name: "only", Usage: "only faults whose name contains this `text`", Destination: &opts.only},
			&cli.BoolFlag{
				Name: "spare", Destination: &opts.spare,
				Usage: "do not kill or stop relays: if they need more memory at the end than early in the run, they leak",
			},
			&cli.StringFlag{
				Name: "relay", Destination: &opts.relay,
				Usage: "`path` of the relay program to test; default: the relay in this program",
			},
			&cli.StringFlag{
				Name: "mutant", Destination: &opts.mutant,
				Usage: "`name` of a deliberate bug (" + mutant.Folder + ") to put into the relays: a check should find it",
			},
			&cli.BoolFlag{
				Name: "mutants", Destination: &opts.mutants,
				Usage: "play a short script for some of these bugs, and show which check finds each",
			},
			&cli.StringFlag{
				Name: "logs", Destination: &opts.logs,
				Usage: "`folder` for the relays' logs, which are kept after a failure; default: the system's folder for temporary files",
			},
			&cli.BoolFlag{Name: "cluster", Usage: "use a cluster of three NATS servers", Destination: &opts.cluster},
			&cli.BoolFlag{
				Name: "foreign", Destination: &opts.foreign,
				Usage: "another program writes on the relays' subjects; with --single this may break the order, and a relay must report it",
			},
			&cli.BoolFlag{Name: "shared", Usage: "another program writes steadily on other subjects of the stream", Destination: &opts.shared},
			&cli.BoolFlag{
				Name: "streamed", Destination: &opts.streamed,
				Usage: "logical_decoding_work_mem is 64kB, and PostgreSQL streams many transactions before their commit",
			},
			&cli.StringFlag{Name: "fence", Usage: "the relays' `mode`: auto, stream, subject or none", Destination: &opts.fence},
			&cli.BoolFlag{
				Name: "single", Destination: &opts.single,
				Usage: "the stream refuses batches, like all streams before NATS 2.12",
			},
			&cli.BoolFlag{
				Name: "purge", Destination: &opts.purge,
				Usage: "instead of the random faults: purge events that are stored and not confirmed",
			},
			&cli.BoolFlag{
				Name: "json", Destination: &opts.json,
				Usage: "print the result as one JSON object on stdout, and the story on stderr",
			},
			&cli.BoolFlag{
				Name: "consumers", Destination: &opts.consumers,
				Usage: "instead cause faults in services on inbox.Serve and in their servers, and check their effects, dead letters and crashes; " +
					"the seed also draws the set-up, which may need PgBouncer",
			},
			&cli.StringFlag{
				Name: "lasting", Destination: &opts.lasting,
				Usage: "with --consumers: leave one drawn fault in place, and record the scrapes and the effects in this `file`, " +
					"which a test in deploy judges",
			},
			&cli.BoolFlag{
				Name: "routine", Destination: &opts.routine,
				Usage: "no faults but routine work, a period of retention each second, and at last a lost slot; a false alarm fails the run",
			},
			&cli.BoolFlag{Name: "max-age", Usage: "with --routine: the stream keeps messages for " + streamMaxAge.String(), Destination: &opts.maxAge},
			&cli.StringFlag{Name: "source", Usage: "with --routine: `folder` with another version of relay's sources", Destination: &opts.source},
			&cli.BoolFlag{Name: "logins", Usage: "no faults: count the logins of two relays, idle and at a low rate", Destination: &opts.logins},
			&cli.BoolFlag{Name: "help", Aliases: []string{"h"}, Usage: "show this help"},
		},
		Writer: stdout, ErrWriter: stderr, HideVersion: true, HideHelp: true,
		ExitErrHandler: func(*cli.Context, error) {},
		OnUsageError:   func(_ *cli.Context, err error, _ bool) error { return errors.Join(err, errUsage) },
		Action: func(c *cli.Context) error {
			switch {
			case c.Bool("help"):
				return cli.ShowAppHelp(c)
			case c.NArg() > 0:
				return errors.Join(fmt.Errorf("unexpected argument %q", c.Args().First()), errUsage)
			case opts.seconds < 1 || opts.rate < 1 || opts.every <= 0:
				return errors.Join(errors.New("--seconds, --rate and --every must be positive"), errUsage)
			case opts.relay != "" && opts.mutant != "" || opts.mutants && (opts.relay != "" || opts.mutant != "" || opts.only != ""):
				return errors.Join(errors.New("--relay, --mutant and --mutants exclude each other, and --mutants excludes --only"), errUsage)
			case !opts.routine && (opts.maxAge || opts.source != ""):
				return errors.Join(errors.New("--max-age and --source need --routine"), errUsage)
			case opts.lasting != "" && (!opts.consumers || opts.routine):
				return errors.Join(errors.New("--lasting needs --consumers, and excludes --routine"), errUsage)
			case len(opts.faults()) == 0:
				return errors.Join(fmt.Errorf("--only %q: no fault has this text in its name", opts.only), errUsage)
			}
			err := cmp.Or(
				takesOnly(c, "consumers", "seconds", "seed", "every", "rate", "logs", "routine", "lasting"),
				takesOnly(c, "routine", "seconds", "seed", "every", "rate", "logs", "only", "json", "max-age", "source", "consumers"),
				takesOnly(c, "logins", "seconds", "relay"),
				opts.validateMode())
			if err != nil {
				return errors.Join(err, errUsage)
			}
			if err := rig.Isolate(); err != nil {
				return err
			}
			if opts.seed == 0 {
				opts.seed = rand.Uint64() //nolint:gosec // any will do
			}
			out := stdout
			if opts.json {
				out = stderr
			}
			if opts.consumers && !opts.routine && !c.IsSet("rate") {
				opts.rate = consumersRate
			}
			if opts.consumers {
				return wreakConsumers(c.Context, opts, out)
			}
			if opts.logins {
				return countLogins(c.Context, opts, out)
			}
			if opts.mutants {
				return playScripts(c.Context, out)
			}
			result, err := wreak(c.Context, opts, out)
			if err != nil {
				return err
			}
			result.tell(out)
			if opts.json {
				if err := json.NewEncoder(stdout).Encode(result); err != nil {
					return err
				}
			}
			return result.verdict()
		},
	}
	err := cmd.RunContext(ctx, args)
	if err == nil {
		return 0
	}
	_, _ = fmt.Fprintf(stderr, "chaos: %v\n", err)
	if errors.Is(err, errUsage) {
		return exitUsage
	}
	return exitFailed
}
