//go:build linux

// Command failover fails PostgreSQL over under load, beside two relays, and compares the stream with the writer's own ledger.
//
//	go run ./test/failover                    # both parts
//	go run ./test/failover --promotions 60
//	go run ./test/failover --promotions 60 --short-path --migrations
//	go run ./test/failover --promotions 1 --seed 47 --logs /tmp/logs
//	go run ./test/failover --promotions 3 --ends frozen --rows 1000000 --only random-uuid,default-table,least-privilege
//	go run ./test/failover --setups permanent --faults kill,freeze --rounds 3 --rows 1000000
//
// Each promotion and each cluster draws its ids, stream, rows, table and role from package setups.
//
// The first part stops, crashes or freezes a plain PostgreSQL, and promotes its standby, which has no copy of the slot. If the
// relays refuse, it pastes their fix. goals.go has what a promotion must meet. It ends with a count of a repair's round trips.
// With --short-path, relay is built to treat every table as a large one. Backdated rows then commit during the outage, and a
// second failover follows half of the first ones. With --migrations, an ALTER TABLE without a lock_timeout meets the repairs and
// the last verify while they have locked the outbox, and mostly NATS is silent until it has ended.
// Further seeds follow until each of these two flags has had its case. A seed whose only miss is the writer's rate is
// repeated alone.
//
// The second part runs two-node Patroni clusters, and says how to get Patroni, etcd and a full PostgreSQL if they are missing.
// It fails if an event is lost, duplicated or reordered, if a relay exits, if delivery does not resume, or if a commit is
// acknowledged without its synchronous standby.
// Where docs/repair.md does not guarantee an unattended repair, a refusal (exit 5) ends the cluster's run as an outcome,
// and undelivered events are a loss only if verify then exits 0.
//
// Both need Linux. Times are reported, not judged.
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
	"sync"
	"syscall"

	"github.com/relay/relay/test/mutant"
	"github.com/relay/relay/test/rig"
	"github.com/relay/relay/test/setups"
)

func main() {
	var err error
	switch {
	case rig.IsRelay():
		os.Exit(rig.Main())
	case os.Getenv(rig.ChildEnv) == "init":
		err = runInit(context.Background(), os.Args[1:])
	default:
		err = command(os.Args[1:], os.Stdout)
	}
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		_, _ = fmt.Fprintln(os.Stderr, "failover:", err)
		os.Exit(1)
	}
}

type options struct {
	setups               []setup
	faults               []fault
	ends                 []end
	rounds, rows         int
	promotions, parallel int
	major                int
	seed                 uint64
	only                 []setups.Value
	relay, logs          string
	shortPath            bool
	migrations           bool
}

func parse(args []string) (o options, err error) {
	flags := flag.NewFlagSet("go run ./test/failover", flag.ContinueOnError)
	setupNames := flags.String("setups", names(clusters), "the Patroni clusters, which run concurrently; without --promotions, only these run")
	faultNames := flags.String("faults", "restart,switchover,switchover,kill,freeze", "one round; a second switchover switches back")
	endNames := flags.String("ends", "switchover,crash,lagging-crash,lagging-crash,frozen,frozen", "each promotion draws its primary's end from this list")
	flags.IntVar(&o.promotions, "promotions", 60, "of plain PostgreSQL; without --setups, no Patroni cluster follows")
	flags.IntVar(&o.parallel, "parallel", 1, "promotions at a time")
	flags.IntVar(&o.rounds, "rounds", 1, "rounds for each cluster")
	flags.IntVar(&o.rows, "rows", 0, "delivered and audited rows of 1 KB in the outbox before the first fault; implies --only limits,kept")
	flags.Uint64Var(&o.seed, "seed", rand.Uint64N(1e7)*setups.Block, "seed of the first set-up; the others count up from it")
	only := flags.String("only", "", "skip the seeds whose set-up lacks one of these comma-separated values")
	flags.IntVar(&o.major, "postgres", 0, "major version, except for failover-slots, which uses 17 (default: any installed)")
	flags.StringVar(&o.relay, "relay", "", "the relay binary to test (default: this source)")
	flags.BoolVar(&o.shortPath, "short-path", false, "force the recovery of large tables; implies --only random-uuid; a --relay must have been built for it")
	flags.BoolVar(&o.migrations, "migrations", false, "in the promotions, alter the outbox while relay has locked it")
	flags.StringVar(&o.logs, "logs", "", "a folder that receives the logs of all processes")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	if flags.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	if min(o.rounds, o.parallel) < 1 || min(o.rows, o.promotions) < 0 {
		return o, errors.New("--rounds and --parallel must be at least 1, and --rows and --promotions at least 0")
	}
	if o.rows > 0 {
		*only = strings.TrimPrefix(*only+",limits,kept", ",")
	}
	if o.shortPath {
		*only = strings.TrimPrefix(*only+",random-uuid", ",")
	}
	if *only != "" {
		if o.only, err = setups.WithoutFaults().Parse(*only); err != nil {
			return o, fmt.Errorf("--only: %w", err)
		}
	}
	if o.setups, err = choose(clusters, *setupNames); err != nil {
		return o, fmt.Errorf("--setups: %w", err)
	}
	if o.faults, err = choose(faults, *faultNames); err != nil {
		return o, fmt.Errorf("--faults: %w", err)
	}
	if o.ends, err = choose(ends, *endNames); err != nil {
		return o, fmt.Errorf("--ends: %w", err)
	}
	given := map[string]bool{}
	flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
	switch {
	case given["setups"] && !given["promotions"]:
		o.promotions = 0
	case given["promotions"] && !given["setups"]:
		o.setups = nil
	}
	return o, nil
}

func names[T fmt.Stringer](all []T) string {
	var list []string
	for _, one := range all {
		list = append(list, one.String())
	}
	return strings.Join(list, ",")
}

func choose[T fmt.Stringer](all []T, list string) (chosen []T, _ error) {
	for name := range strings.SplitSeq(list, ",") {
		i := slices.IndexFunc(all, func(one T) bool { return one.String() == name })
		if i < 0 {
			return nil, fmt.Errorf("%q is not one of %s", name, names(all))
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

func command(args []string, out io.Writer) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	o, err := parse(args)
	if err != nil {
		return err
	}
	if err := rig.Isolate(); err != nil {
		return err
	}
	if o.shortPath && o.relay == "" {
		dir, err := os.MkdirTemp("", "short-path")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir) //nolint:errcheck // a temporary folder
		if o.relay, err = mutant.BuildShortPath(ctx, dir, sliceRows); err != nil {
			return err
		}
	}
	if o.promotions > 0 {
		err = promoteAll(ctx, o, out)
	}
	if o.setups != nil && ctx.Err() == nil {
		err = errors.Join(err, runClusters(ctx, o, out))
	}
	return err
}

func runClusters(ctx context.Context, o options, out io.Writer) error {
	runs := make([]*run, len(o.setups))
	generator := setups.NewGenerator(setups.WithoutFaults())
	for i, s := range o.setups {
		seed, drawn := generator.Next(o.seed, o.only)
		runs[i], o.seed = &run{options: o, setup: s, drawn: drawn, out: out}, seed+1
		runs[i].say("seed %d: %s", seed, drawn)
		if err := runs[i].findTools(ctx); err != nil {
			return err
		}
	}
	errs := make([]error, len(runs))
	var all sync.WaitGroup
	for i, r := range runs {
		all.Go(func() {
			if err := r.play(ctx, r.plot); err != nil {
				errs[i] = fmt.Errorf("%s: %w", r.setup, err)
			}
		})
	}
	all.Wait()
	errReport := report(out, runs)
	_, err := io.WriteString(out, "\n"+generator.Coverage())
	return errors.Join(errReport, err, errors.Join(errs...))
}
