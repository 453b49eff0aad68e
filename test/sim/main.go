// Command sim runs whole relays against models of their two servers, in simulated time: thousands of schedules a
// minute. README.md in this folder explains how it works and how to read its output.
//
//	go run ./test/sim --schedules 10000 [--seed 1] [--json]     run many schedules, on all cores
//	go run ./test/sim --show 4711                               run one schedule and print its history
//	go run ./test/sim --shrink 4711                             reduce a failing schedule to the steps that matter
//	go run ./test/sim --mutants [--only NAME]                   put deliberate bugs into relay: do the checks find them?
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"testing"
	"time"
)

// options are the values of the flags.
type options struct {
	schedules int
	seed      uint64
	jobs      int
	json      bool
	keepOn    bool
	show      uint64
	shrink    uint64
	play      string
	deadlines bool
	mutants   bool
	only      string
	worker    bool
}

func main() {
	testing.Init() // a bubble needs a *testing.T
	var o options
	flag.IntVar(&o.schedules, "schedules", 1000, "`number` of schedules to run")
	flag.Uint64Var(&o.seed, "seed", 0, "the first `seed`; the following schedules get the next numbers; 0 = from the clock")
	flag.IntVar(&o.jobs, "jobs", runtime.NumCPU(), "`number` of processes, each on one core")
	flag.BoolVar(&o.json, "json", false, "print JSON, one object per line")
	flag.BoolVar(&o.keepOn, "keep-on", false, "continue after a violation")
	flag.Uint64Var(&o.show, "show", 0, "run the schedule of this `seed` and print its history")
	flag.Uint64Var(&o.shrink, "shrink", 0, "reduce the failing schedule of this `seed` to the steps that matter")
	flag.StringVar(&o.play, "play", "", "run the plan in a `file`, for example from the corpus, and print its history")
	flag.BoolVar(&o.deadlines, "deadlines", false, "check the promises about time, and print the outcome as JSON")
	flag.BoolVar(&o.mutants, "mutants", false, "put deliberate bugs into relay, one at a time, and show which check finds each")
	flag.StringVar(&o.only, "only", "", "with --mutants: only the bug with this `name`")
	flag.BoolVar(&o.worker, "worker", false, "only for this program itself")
	flag.Usage = usage
	flag.Parse()
	if o.seed == 0 {
		o.seed = uint64(time.Now().Unix()) * 1_000_000 //nolint:gosec // positive
	}
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt)
	code := o.run(ctx)
	cancel()
	os.Exit(code)
}

// usage prints the flags without those of the testing package.
func usage() {
	own := flag.NewFlagSet("", flag.ContinueOnError)
	flag.VisitAll(func(f *flag.Flag) {
		if !strings.HasPrefix(f.Name, "test.") && f.Name != "worker" {
			own.Var(f.Value, f.Name, f.Usage)
		}
	})
	fmt.Fprintln(os.Stderr, "go run ./test/sim [flags]: run whole relays against models of their servers, in simulated time")
	own.PrintDefaults()
}

func (o options) run(ctx context.Context) int {
	task, err := o.task() //nolint:contextcheck // a bubble has its own contexts
	if task != nil && err == nil {
		return inTest(task)
	}
	ok := false
	switch {
	case err != nil:
	case o.mutants:
		ok, err = o.runMutants(ctx, os.Stdout)
	default:
		ok, err = o.runMany(ctx, os.Stdout)
	}
	switch {
	case err != nil:
		fmt.Fprintln(os.Stderr, "sim:", err)
		return exitError
	case !ok:
		return exitViolation
	}
	return 0
}

// task returns the schedules that this process runs itself, or nil if it starts other processes for them.
func (o options) task() (task func(*testing.T) bool, err error) {
	switch {
	case o.worker:
		task = func(t *testing.T) bool { return work(t, os.Stdout, o.seed, o.schedules) }
	case o.show != 0:
		task = func(t *testing.T) bool { return play(t, os.Stdout, draw(o.show), false) }
	case o.shrink != 0:
		task = func(t *testing.T) bool { return shrink(t, os.Stdout, o.shrink) }
	case o.deadlines:
		task = func(t *testing.T) bool { return playDeadlines(t, os.Stdout) }
	case o.play != "":
		var plan Plan
		plan, err = readPlan(o.play)
		task = func(t *testing.T) bool { return play(t, os.Stdout, plan, o.json) }
	}
	return task, err
}

// The exit codes besides 0.
const (
	exitError     = 1
	exitViolation = 3
)

// inTest calls f with a *testing.T, which a bubble needs, and then ends the process. f is
// the only test of this process.
func inTest(f func(t *testing.T) bool) int {
	testing.Main(func(_, _ string) (bool, error) { return true, nil }, []testing.InternalTest{{Name: "sim", F: func(t *testing.T) {
		code := 0
		if !f(t) {
			code = exitViolation
		}
		os.Exit(code)
	}}}, nil, nil)
	return exitError // not reached
}
