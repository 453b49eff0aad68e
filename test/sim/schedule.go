package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/relay/relay/test/sim/history"
)

// result is the result of a schedule.
type result struct {
	log       *history.Log
	violation *history.Violation
	events    int           // number of events in the stream at the end
	repaired  int           // number of events that repairs have stored
	took      time.Duration // simulated time
	steps     int           // number of steps before the first violation
}

// settleTime bounds the time from the end of all faults until all events are stored and confirmed.
const settleTime = 3 * time.Minute

// run plays a plan in a bubble of its own.
func run(t *testing.T, plan Plan) result { return runWith(t, plan, func(*world) {}) }

// runWith is run with a script that follows the plan's steps.
func runWith(t *testing.T, plan Plan, script func(*world)) result {
	var res result
	synctest.Test(t, func(*testing.T) { res = runInBubble(plan, script) })
	return res
}

func runInBubble(plan Plan, script func(*world)) (res result) {
	began := time.Now()
	w := newWorld(plan)
	res.log = w.log
	for _, step := range plan.Step {
		time.Sleep(time.Until(began.Add(step.At))) //nolint:forbidigo // simulated
		if w.check.Violation() != nil {
			break
		}
		w.do(step)
		res.steps++
	}
	script(w)
	w.settle()
	w.lastRepair()
	w.end()
	res.took = time.Since(began)
	time.Sleep(time.Minute) //nolint:forbidigo // simulated: time for the background work of libraries to end
	res.violation, res.events, res.repaired = w.check.Violation(), w.check.Stored(), w.check.Repaired()
	return res
}

// settle ends all faults and waits until all events are stored and confirmed.
func (w *world) settle() {
	w.trapMu.Lock()
	w.onStore, w.onRepair, w.onMark, w.onResume = nil, nil, nil, nil
	w.trapMu.Unlock()
	if w.check.Violation() != nil {
		return
	}
	w.pending.Wait()
	w.log.Add("STEP", "all faults end")
	w.js.Heal()
	w.pg.Heal()
	if r := w.repairs.present(); r != nil {
		r.proc.Thaw()
	}
	for i, r := range w.present() {
		r.proc.Thaw()
		w.revive(i)
	}
	began := time.Now()
	for w.check.Violation() == nil {
		missing, settled := w.check.Settled(w.pg.Confirmed())
		if settled || w.slotGone() {
			w.log.Add("STEP", "settled")
			return
		}
		if time.Since(began) > settleTime {
			w.check.Loss(w.pg.Confirmed())
			for _, r := range w.present() {
				w.log.Add(r.proc.Name, "status: %+v", r.pump.Status())
			}
			w.check.Fail(history.NotStuck, "after %s without a fault: %s", settleTime, missing)
			return
		}
		time.Sleep(100 * time.Millisecond) //nolint:forbidigo // simulated
	}
}

// end stops the relays and the servers.
func (w *world) end() {
	w.closing.Store(true)
	if w.check.Violation() == nil && !w.slotGone() {
		for _, r := range w.present() {
			w.stop(r)
		}
		time.Sleep(time.Microsecond) //nolint:forbidigo // simulated
		for _, r := range w.present() {
			w.awaitEnd(r)
		}
		w.check.Loss(w.pg.Confirmed())
	}
	if w.check.Violation() == nil && w.slotGone() {
		for _, r := range w.present() {
			w.awaitEnd(r)
		}
	}
	w.pg.Heal() // frees goroutines that wait for a frozen server
	w.js.Proc.Thaw()
	w.startMu.Lock() // after a start that has just begun
	all := w.all
	w.startMu.Unlock()
	for _, r := range all {
		w.kill(r, true)
		<-r.done
	}
	w.repairs.end()
	w.pending.Wait()
	w.pg.Crash()
	w.js.Down(true)
	w.pg.Proc.CutAll(true)
	w.js.Proc.CutAll(true)
	w.pg.Proc.Wait()
	w.js.Proc.Wait()
}

// awaitEnd waits for a relay that was asked to stop, or whose slot is lost.
func (w *world) awaitEnd(r *relay) {
	timer := time.NewTimer(stopTime)
	defer timer.Stop()
	select {
	case <-r.done:
	case <-timer.C:
		w.check.Fail(history.Orderly, "%s has not ended %s later: %+v", r.proc.Name, stopTime, r.pump.Status())
	}
}
