package main

import (
	"context"
	"fmt"
	"os"
	"runtime/pprof"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const (
	watchdogTurn  = 100 * time.Millisecond
	mostIdleTurns = 300

	// overtime is the simulated time that a schedule may take after its last fault. It is far more than settleTime,
	// repairTime and stopTime together.
	overtime = time.Hour
)

// watchdog notices a schedule that hangs: its simulated time stands still, or runs on long after the end of its plan.
// A schedule that is merely slow may take any real time. A watchdog is safe for concurrent use.
type watchdog struct {
	seconds atomic.Uint64 // of simulated time, in all schedules so far
}

// run is runWith for a schedule whose progress the watchdog sees.
func (d *watchdog) run(t *testing.T, plan Plan, script func(*world)) (res result) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), lastFaultEnds(plan)+overtime)
		defer cancel()
		go d.countSeconds(ctx) // the bubble waits for it
		res = runInBubble(plan, script)
	})
	return res
}

// lastFaultEnds returns the time from a schedule's start until all its steps are over.
func lastFaultEnds(plan Plan) (end time.Duration) {
	for _, step := range plan.Step {
		end = max(end, step.At+step.For)
	}
	return end
}

// countSeconds runs inside a bubble, because the simulated clock cannot be read from outside.
func (d *watchdog) countSeconds(ctx context.Context) {
	ticks := time.Tick(time.Second)
	for {
		select {
		case <-ticks:
			d.seconds.Add(1)
		case <-ctx.Done():
			return
		}
	}
}

// hangs returns true after mostIdleTurns in a row without progress, or false once turns is closed. It counts turns
// instead of reading the clock: it shares one processor with the schedule, so a suspended process delays both.
func (d *watchdog) hangs(turns <-chan time.Time) bool {
	last := d.seconds.Load()
	idle := 0
	for range turns {
		idle++
		if now := d.seconds.Load(); now != last {
			last = now
			idle = 0
		}
		if idle == mostIdleTurns {
			return true
		}
	}
	return false
}

// guardProcess ends the process, with the stacks of all goroutines, when a schedule hangs. It runs outside every bubble.
func (d *watchdog) guardProcess() {
	if d.hangs(time.Tick(watchdogTurn)) {
		fmt.Fprintln(os.Stderr, "sim: simulated time stands still, or the schedule does not end")
		_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 2)
		os.Exit(exitError) //nolint:forbidigo // the bubble cannot be ended
	}
}
