package main

import (
	"encoding/json"
	"io"
	"testing"
	"time"

	"github.com/relay/relay/test/sim/history"
)

// deadline is a promise of the form "within this time". On real servers a busy machine can break any such promise, so
// their tests check what happens, and the simulation checks when.
type deadline struct {
	name string
	set  func(*Set) // changes the settings of loneRelay; may be nil
	// cause begins with a leader that has delivered an event. The time counts from its return until reached is true.
	cause       func(w *world, leader *relay) (reached func() bool)
	least, most time.Duration // the check adds travel to most
}

const (
	travel = 100 * time.Millisecond // for the round trips of a login, of a new epoch and of a publish
	tick   = 10 * time.Millisecond  // between two looks at a condition

	// A deadline is played at several moments of relay's rhythms, which last 1 s, 3.3 s and 5 s.
	phases    = 8
	phaseStep = 730 * time.Millisecond
)

// loneRelay returns the settings of one relay with production's timeouts.
func loneRelay() Set {
	return Set{
		Relays: 1, Window: 64, WindowBytes: 1 << 20, AckTimeout: 10 * time.Second, Latency: time.Millisecond,
		Buffer: 64 << 10, Major: 18, DupWindow: 2 * time.Minute,
	}
}

// play plays all phases, and returns the plan and the result of the first that fails, or else of the last.
func (d deadline) play(t *testing.T) (plan Plan, res result) {
	for phase := range uint64(phases) {
		plan = Plan{Seed: phase, Set: loneRelay()}
		plan.Set.Batched = phase%2 == 0
		if d.set != nil {
			d.set(&plan.Set)
		}
		res = runWith(t, plan, d.measure)
		if res.violation != nil {
			break
		}
	}
	return plan, res
}

// phase returns the time by which the plan of a deadline is shifted against relay's rhythms.
func (p Plan) phase() time.Duration { return time.Duration(p.Seed%phases) * phaseStep } //nolint:gosec // small

// measure lets the relays deliver an event and idle for the plan's phase, and then checks the deadline once.
func (d deadline) measure(w *world) {
	w.await(w.delivery())
	pass(w.plan.phase())
	leader := w.leader()
	if leader == nil {
		w.check.Fail(history.InTime, "%s: no relay leads", d.name)
		return
	}
	w.log.Add("STEP", "%s", d.name)
	reached := d.cause(w, leader)
	w.log.Add("STEP", "the time counts from here")
	took := w.await(reached)
	if took < d.least || took > d.most+travel {
		w.check.Fail(history.InTime, "%s: after %s, want %s to %s", d.name, took, d.least, d.most)
	}
}

// playDeadlines prints the outcome of the first deadline that fails, or else of the last, as JSON.
func playDeadlines(t *testing.T, w io.Writer) bool {
	alone()
	var o outcome
	for i, d := range deadlines() {
		plan, res := d.play(t)
		o = outcomeOf(plan.Seed, res)
		if o.Rule != "" {
			break
		}
		tidy(i)
	}
	return json.NewEncoder(w).Encode(o) == nil && o.Rule == ""
}

// pass lets simulated time pass.
func pass(d time.Duration) {
	time.Sleep(d) //nolint:forbidigo // simulated
}

// await returns the time until reached is true. It gives up with a violation after settleTime.
func (w *world) await(reached func() bool) time.Duration {
	began := time.Now()
	for !reached() && w.check.Violation() == nil {
		if time.Since(began) > settleTime {
			w.check.Fail(history.InTime, "it has not happened after %s", settleTime)
		}
		pass(tick)
	}
	return time.Since(began)
}

// commit commits n events in one transaction.
func (w *world) commit(n int) { w.do(Step{Kind: "commit", N: n}) }

// backlog commits n events, each in a transaction of its own.
func (w *world) backlog(n int) {
	for range n {
		w.commit(1)
	}
}

// delivery commits an event, and returns the condition that it and all earlier events are stored.
func (w *world) delivery() (stored func() bool) {
	w.commit(1)
	return func() bool { return w.check.Stored() == w.events }
}

// confirmed reports whether all events are stored and confirmed.
func (w *world) confirmed() bool {
	_, settled := w.check.Settled(w.pg.Confirmed())
	return settled
}

// leader returns the first relay that leads, nil if none does.
func (w *world) leader() *relay {
	for _, r := range w.present() {
		if r.leads() {
			return r
		}
	}
	return nil
}

// standby returns the first relay that stands by, nil if none does.
func (w *world) standby() *relay {
	for _, r := range w.present() {
		if r.standsBy() {
			return r
		}
	}
	return nil
}
