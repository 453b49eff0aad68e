package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
)

// childEnv makes this executable act as relay.
const childEnv = "ORACLE_CHILD"

type options struct {
	seconds int
	rounds  uint64
	seed    uint64
	relay   string
	without []string
	verbose bool
	script  func(*round) // replaces the random steps, and every choice is the plain one
}

func main() { os.Exit(program(os.Args[1:], os.Stdout, os.Stderr)) }

func program(args []string, stdout, stderr io.Writer) int {
	sandbox.Main()
	if os.Getenv(childEnv) != "" {
		return app.Main(append([]string{"relay"}, args...), stdout, stderr, os.Environ())
	}
	var o options
	flags := flag.NewFlagSet("oracle", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.IntVar(&o.seconds, "seconds", 30, "start new rounds for this long")
	flags.Uint64Var(&o.rounds, "rounds", 0, "run exactly this many rounds instead")
	flags.Uint64Var(&o.seed, "seed", rand.Uint64N(1e9), "seed of the first round; the others count up from it")
	flags.StringVar(&o.relay, "relay", "", "`binary` to test instead of the present sources")
	flags.BoolVar(&o.verbose, "verbose", false, "also print the steps of rounds that pass")
	flags.Func("without", "comma-separated `steps` to leave out, to narrow a failure down", o.leaveOut)
	if flags.Parse(args) != nil {
		return 2
	}
	if flags.NArg() > 0 || o.seconds <= 0 {
		_, _ = fmt.Fprintln(stderr, "oracle takes no arguments, and --seconds must be positive")
		return 2
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o, stdout); err != nil {
		_, _ = fmt.Fprintln(stderr, err)
		return 1
	}
	return 0
}

func (o *options) leaveOut(names string) error {
	for name := range strings.SplitSeq(names, ",") {
		if !slices.ContainsFunc(steps(), func(s step) bool { return s.name == name }) {
			return fmt.Errorf("unknown step %q", name)
		}
		o.without = append(o.without, name)
	}
	return nil
}

// run plays rounds and returns the failures of all of them.
func run(ctx context.Context, o options, out io.Writer) (err error) {
	if o.relay == "" {
		if o.relay, err = os.Executable(); err != nil {
			return err
		}
	}
	pg, err := sandbox.StartPostgres(ctx, sandbox.PostgresConfig{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, pg.Close()) }()

	end := time.Now().Add(time.Duration(o.seconds) * time.Second)
	for i := uint64(0); ctx.Err() == nil && (i < o.rounds || o.rounds == 0 && time.Now().Before(end)); i++ {
		r := &round{options: o, ctx: ctx, pg: pg, began: time.Now()}
		r.seed += i
		failure, verdict := r.play(), "ok" //nolint:contextcheck // a round holds the context that it was made with
		if failure != nil {
			verdict = "FAIL " + failure.Error()
			err = errors.Join(err, fmt.Errorf("--seed %d --rounds 1: %w", r.seed, failure))
		}
		_, _ = fmt.Fprintf(out, "seed %d: %d events, %d repaired, %d pruned, %.1f s: %s\n",
			r.seed, len(r.events), r.repaired, r.pruned, time.Since(r.began).Seconds(), verdict)
		if failure != nil || o.verbose {
			_, _ = io.WriteString(out, r.log.String())
		}
	}
	return errors.Join(err, ctx.Err())
}
