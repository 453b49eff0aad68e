package main

import (
	"encoding/json"
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/relay/relay/test/sim/history"
)

// outcome is the report about a schedule.
type outcome struct {
	Seed      uint64       `json:"seed"`
	Events    int          `json:"events"`
	Repaired  int          `json:"repaired,omitempty"` // events that repairs have stored
	Simulated float64      `json:"simulated_seconds"`
	Rule      history.Rule `json:"rule,omitempty"`
	Text      string       `json:"text,omitempty"`
}

func outcomeOf(seed uint64, res result) outcome {
	o := outcome{Seed: seed, Events: res.events, Repaired: res.repaired, Simulated: res.took.Seconds()}
	if res.violation != nil {
		o.Rule, o.Text = res.violation.Rule, res.violation.Text
	}
	return o
}

// work runs schedules one after the other and prints the outcome of each as a line of JSON. It stops at a violation.
func work(t *testing.T, w io.Writer, seed uint64, n int) bool {
	alone()
	var dog watchdog
	go dog.guardProcess()
	enc := json.NewEncoder(w)
	for i := range uint64(n) { //nolint:gosec // not negative
		o := outcomeOf(seed+i, dog.run(t, draw(seed+i), func(*world) {}))
		if err := enc.Encode(o); err != nil {
			return false
		}
		if o.Rule != "" {
			return false
		}
		tidy(int(i)) //nolint:gosec // small
	}
	return true
}

// alone makes schedules as repeatable as Go allows: with one core, and without garbage collection during a schedule.
func alone() {
	runtime.GOMAXPROCS(1)
	debug.SetGCPercent(-1)
}

// tidy collects the garbage after every sixteenth schedule.
func tidy(i int) {
	if i%16 == 15 {
		runtime.GC()
	}
}

// play runs a plan. It prints the plan and its history, or only the outcome as JSON.
func play(t *testing.T, w io.Writer, plan Plan, short bool) bool {
	alone()
	res := run(t, plan)
	if short {
		return json.NewEncoder(w).Encode(outcomeOf(plan.Seed, res)) == nil && res.violation == nil
	}
	return printResult(w, plan, res)
}

func printResult(w io.Writer, plan Plan, res result) bool {
	_, _ = fmt.Fprintf(w, "seed %d, %+v\n\n", plan.Seed, plan.Set)
	_ = res.log.Write(w)
	if res.violation != nil {
		_, _ = fmt.Fprintf(w, "\nviolation: %v\n", res.violation)
		return false
	}
	_, _ = fmt.Fprintf(w, "\nno violation: %d events in the stream after %s\n", res.events, res.took)
	return true
}

// tries is the number of runs without a failure after which a plan counts as correct. Runs can differ,
// because Go's scheduler is random.
const tries = 10

// fails returns the first failing result of a plan.
func fails(t *testing.T, plan Plan) (result, bool) {
	for range tries {
		if res := run(t, plan); res.violation != nil {
			return res, true
		}
		runtime.GC()
	}
	return result{}, false
}

// shrink reduces the plan of a failing seed. First it cuts off the steps after the violation, then it removes all steps
// without which the plan still fails.
func shrink(t *testing.T, w io.Writer, seed uint64) bool {
	alone()
	plan := draw(seed)
	res, failed := fails(t, plan)
	if !failed {
		_, _ = fmt.Fprintf(w, "seed %d does not fail in %d runs\n", seed, tries)
		return true
	}
	plan.Step = plan.Step[:min(res.steps, len(plan.Step))]
	for size := max(len(plan.Step)/2, 1); ; size /= 2 {
		for i := 0; i+size <= len(plan.Step); {
			less := plan
			less.Step = append(append([]Step(nil), plan.Step[:i]...), plan.Step[i+size:]...)
			if r, still := fails(t, less); still {
				plan, res = less, r
			} else {
				i += size
			}
		}
		if size <= 1 {
			break
		}
	}
	b, err := json.Marshal(plan)
	if err != nil {
		return false
	}
	printResult(w, plan, res)
	_, _ = fmt.Fprintf(w, "\nas a file of testdata/corpus:\n%s\n", b)
	return false
}
