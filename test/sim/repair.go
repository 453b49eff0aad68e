package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/test/sim/history"
	"github.com/relay/relay/test/sim/pgmodel"
	"github.com/relay/relay/test/sim/simnet"
)

// repairs are the processes of relay repair. PostgreSQL has a lock for them, so only one runs at a time.
type repairs struct {
	mu  sync.Mutex
	all []*repair
}

// repair is a process that sends the events that the stream lacks.
type repair struct {
	proc   *simnet.Process
	cancel context.CancelFunc
	done   chan struct{} // closed when the process has ended
	muted  atomic.Bool
	alone  atomic.Bool // it has the lock; PostgreSQL frees the lock when the repair's connection breaks
	failed error
}

func (w *world) repairStep(s Step) bool {
	switch s.Kind {
	case "remove": // somebody purges the stream, or deletes messages
		stored := w.check.Confirmed()
		if s.Lose {
			w.js.Remove(stored[:max(len(stored)-s.N+1, 0)]...)
			return true
		}
		for i := len(stored) - 1; i >= 0; i -= s.N {
			w.js.Remove(stored[i])
		}
	case "repair":
		w.repair(s.For)
	case "kill-repair":
		w.set(&w.onRepair, s.N, func() {
			if w.repairs.kill(w, s.Lose) {
				w.later(s.For, func() { w.repair(0) })
			}
		})
	case "freeze-repair":
		w.set(&w.onRepair, s.N, func() {
			if r := w.repairs.present(); r != nil {
				r.proc.Freeze()
				if s.Lose {
					r.alone.Store(false)
					w.check.RepairsOverlap()
				}
				w.later(s.For, r.proc.Thaw)
			}
		})
	default:
		return false
	}
	return true
}

// repair starts a repair, unless one runs. Before it sends anything, a person thinks about its plan.
func (w *world) repair(think time.Duration) (started bool) {
	if last := w.repairs.present(); last.running() && last.alone.Load() || w.closing.Load() {
		return false
	}
	w.repairs.mu.Lock()
	defer w.repairs.mu.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	r := &repair{proc: simnet.NewProcess(fmt.Sprintf("repair.%d", len(w.repairs.all)), nil), cancel: cancel, done: make(chan struct{})}
	r.alone.Store(true)
	w.repairs.all = append(w.repairs.all, r)
	go func() {
		defer close(r.done)
		defer cancel()
		r.failed = w.send(ctx, r, think)
		if !r.muted.Load() {
			w.log.Add(r.proc.Name, "ends: %v", r.failed)
		}
	}()
	return true
}

var (
	errDown    = errors.New("a server is down")
	errPending = errors.New("the relay has not stored all pending events")
)

// send compares table and stream, and stores what the stream lacks. The package balance does the same.
func (w *world) send(ctx context.Context, r *repair, think time.Duration) error {
	transactions, end, up := w.pg.Table()
	if !up {
		return errDown
	}
	const patience = 10 * time.Second
	for began := time.Now(); len(transactions) > 0 && w.pg.Confirmed() < transactions[len(transactions)-1].End; {
		if err := rest(ctx, 100*time.Millisecond); err != nil {
			return err
		}
		if time.Since(began) > patience {
			return errPending
		}
	}
	created := w.js.Created()
	last, ids, up := w.js.IDs()
	if !up {
		return errDown
	}
	type absent struct {
		tx  *pgmodel.Tx
		row pgmodel.Row
	}
	var missing []absent
	for _, tx := range transactions {
		for _, row := range tx.Rows {
			if !ids[row.ID] && row.Topic != poisonTopic {
				missing = append(missing, absent{tx, row})
			}
		}
	}
	w.log.Add(r.proc.Name, "finds %d events missing in the stream, which ends at %d", len(missing), last)
	if err := rest(ctx, think); err != nil || len(missing) == 0 {
		return err
	}
	w.check.RepairBegins(end)
	log := slog.New(logHandler{log: w.log, who: r.proc.Name, muted: &r.muted})
	cfg := w.publisherConfig(r.proc)
	decoder := pgmodel.Decoder(w.slot.Tables[0], cfg.Template)
	p := publisher.New(cfg, log)
	defer p.Close()
	return p.Store(ctx, publisher.Supply{
		Origin: outbox.Origin{Slot: slotName + outbox.RepairSuffix, System: pgmodel.System},
		Before: end, Created: created, Behind: uint64(last), //nolint:gosec // positive
		Next: func(_ context.Context, ev *outbox.Event) (bool, error) {
			if len(missing) == 0 {
				return false, nil
			}
			if !w.pg.Up() {
				return false, errDown
			}
			next := missing[0]
			missing = missing[1:]
			if _, err := decoder.Insert(next.row.Insert(), ev); err != nil {
				return false, err
			}
			ev.CommitTime = next.tx.At
			return true, nil
		},
		Passed: func(poison *outbox.PoisonError) { w.log.Add(r.proc.Name, "passes over %v", poison) },
		Paused: func(reason string) { w.log.Add(r.proc.Name, "pauses: %s", reason) },
	})
}

// rest waits, unless ctx ends before.
func rest(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// repairTime bounds the time until a repair has sent everything while its servers work. The stream may refuse the ids of
// removed messages for as long as its duplicate window.
const repairTime = 5 * time.Minute

// lastRepair repairs after all faults. Then nothing is missing any more.
func (w *world) lastRepair() {
	if !w.plan.has("repair") || w.check.Violation() != nil {
		return
	}
	w.log.Add("STEP", "the last repair")
	for began := time.Now(); w.check.Violation() == nil; {
		started := w.repair(0)
		r := w.repairs.present()
		for r.running() && w.check.Violation() == nil {
			if time.Since(began) > repairTime {
				w.check.Fail(history.NotStuck, "%s has not ended %s after the last fault", r.proc.Name, repairTime)
			}
			time.Sleep(100 * time.Millisecond) //nolint:forbidigo // simulated
		}
		if started && r.failed == nil {
			w.check.Whole()
			return
		}
	}
}

func (r *repair) running() bool {
	if r == nil {
		return false
	}
	select {
	case <-r.done:
		return false
	default:
		return !r.muted.Load()
	}
}

// present returns the latest repair, nil if there was none.
func (a *repairs) present() *repair {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.all) == 0 {
		return nil
	}
	return a.all[len(a.all)-1]
}

// kill ends the latest repair like SIGKILL. It returns false if none runs.
func (a *repairs) kill(w *world, lose bool) bool {
	r := a.present()
	if !r.running() || r.muted.Swap(true) {
		return false
	}
	w.log.Add(r.proc.Name, "is killed (bytes in flight are lost: %v)", lose)
	r.proc.Kill(lose)
	r.cancel()
	return true
}

// end ends all repairs.
func (a *repairs) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, r := range a.all {
		r.muted.Store(true)
		r.proc.Kill(true)
		r.cancel()
		<-r.done
	}
}
