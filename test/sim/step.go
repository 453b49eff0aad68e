package main

import (
	"sort"
	"time"

	"github.com/relay/relay/test/sim/history"
	"github.com/relay/relay/test/sim/pgmodel"
	"github.com/relay/relay/test/sim/simnet"
)

func sortSteps(steps []Step) {
	sort.SliceStable(steps, func(i, j int) bool { return steps[i].At < steps[j].At })
}

// do plays a step.
func (w *world) do(s Step) {
	if s.Kind != "commit" && s.Kind != "neighbours" && s.Kind != "empty" {
		w.log.Add("STEP", "%s", s)
	}
	for _, group := range []func(Step) bool{w.work, w.relayFault, w.networkFault, w.postgresFault, w.natsFault, w.refusals, w.repairStep} {
		if group(s) {
			return
		}
	}
	panic("no such step: " + s.Kind)
}

// work plays the steps that are no faults.
func (w *world) work(s Step) bool {
	switch s.Kind {
	case "commit", "poison":
		if w.pg.Proc.Frozen() {
			return true
		}
		tx := &pgmodel.Tx{Others: w.events % 3 / 2}
		for range s.N {
			w.events++
			tx.Rows = append(tx.Rows, rowOf(w.events))
			if s.Kind == "poison" && len(tx.Rows) == 1+s.N/2 {
				tx.Rows[s.N/2].Topic = poisonTopic
				if s.Lose {
					tx.Rows[s.N/2].Topic = refusedTopic
				}
			}
		}
		w.trapMu.Lock()
		for _, row := range tx.Rows {
			w.rows[row.ID] = row
		}
		w.trapMu.Unlock()
		w.pg.Commit(tx)
	case "empty":
		w.pg.Commit(&pgmodel.Tx{Others: s.N % 2})
	case "neighbours":
		w.pg.Neighbours()
	case "checkpoint":
		w.pg.Checkpoint()
	default:
		return false
	}
	return true
}

func (w *world) relayFault(s Step) bool {
	kill := func() {
		w.kill(w.relay(s.Who), s.Lose)
		w.later(s.For, func() { w.revive(s.Who) })
	}
	freeze := func() {
		r := w.relay(s.Who)
		proc := r.proc
		w.log.Add(proc.Name, "is frozen for %s", s.For)
		proc.Freeze()
		w.later(s.For, func() {
			w.log.Add(proc.Name, "continues")
			r.thawed.Store(time.Now().UnixNano())
			proc.Thaw()
		})
	}
	switch s.Kind {
	case "kill":
		kill()
	case "kill-at-store":
		w.set(&w.onStore, s.N, kill)
	case "kill-at-confirm":
		w.set(&w.onMark, s.N, kill)
	case "freeze":
		freeze()
	case "freeze-at-store":
		w.set(&w.onStore, s.N, freeze)
	case "stop":
		r := w.relay(s.Who)
		w.stop(r)
		w.pending.Go(func() {
			<-r.done
			w.revive(s.Who)
		})
	default:
		return false
	}
	return true
}

func (w *world) networkFault(s Step) bool {
	proc := w.relay(s.Who).proc
	hold := func(conns []*simnet.Conn) {
		for _, c := range conns {
			c.Hold(true)
		}
		w.later(s.For, func() {
			for _, c := range conns {
				c.Hold(false)
			}
		})
	}
	switch s.Kind {
	case "cut-postgres":
		w.pg.Proc.CutAll(s.Lose)
	case "cut-nats":
		w.js.Proc.CutAll(s.Lose)
	case "cut-nats-at-store":
		w.set(&w.onStore, s.N, func() {
			w.log.Add("network", "cuts all connections to NATS")
			w.js.Proc.CutAll(s.Lose)
		})
	case "cut-nats-at-resume": // soon after a relay has learned where the stream ends
		w.set(&w.onResume, s.N, func() {
			time.Sleep(s.For % (50 * time.Millisecond)) //nolint:forbidigo // simulated
			w.log.Add("network", "cuts all connections to NATS")
			w.js.Proc.CutAll(s.Lose)
		})
	case "hold-nats":
		if s.Lose { // everything to NATS
			hold(w.js.Proc.Conns())
		} else {
			hold(w.between(proc, w.js.Proc))
		}
	case "hold-postgres":
		if s.Lose {
			hold(w.pg.Proc.Conns())
		} else {
			hold(w.between(proc, w.pg.Proc))
		}
	case "partition-nats":
		w.js.Proc.SetDials(simnet.Hang)
		w.js.Proc.CutAll(s.Lose)
		w.later(s.For, func() { w.js.Proc.SetDials(simnet.Accept) })
	case "partition-relay": // both directions, to both servers; the connections survive if it is short
		hold(proc.Conns())
		for _, server := range []*simnet.Process{w.js.Proc, w.pg.Proc} {
			hold(w.between(server, proc))
		}
	default:
		return false
	}
	return true
}

// between returns a process' ends of its connections with another process.
func (w *world) between(of, with *simnet.Process) []*simnet.Conn {
	var found []*simnet.Conn
	for _, c := range of.Conns() {
		if c.Peer() == with {
			found = append(found, c)
		}
	}
	return found
}

func (w *world) postgresFault(s Step) bool {
	crash := func() {
		w.log.Add("postgres", "crashes")
		w.pg.Crash()
		w.later(s.For, w.pg.Start)
	}
	switch s.Kind {
	case "postgres-crash":
		crash()
	case "postgres-crash-at-confirm":
		w.set(&w.onMark, s.N, crash)
	case "postgres-stop":
		w.pending.Go(func() { w.shutdown(s.For) })
	case "postgres-session":
		code := "57P01"
		if s.Lose {
			code = ""
		}
		w.pg.EndSession(code)
	case "postgres-freeze":
		w.pg.Proc.Freeze()
		w.later(s.For, w.pg.Proc.Thaw)
	case "occupy":
		w.pg.Occupy(s.For)
	case "failover":
		w.pg.Failover(s.N)
		w.later(s.For, w.pg.Start)
	case "slot-lost", "slot-missing", "column-dropped", "unpublished":
		w.trapMu.Lock()
		w.ended = true
		w.trapMu.Unlock()
		switch s.Kind {
		case "column-dropped":
			w.pg.DropColumn()
		case "unpublished":
			w.pg.Unpublish()
		default:
			w.pg.LoseSlot(s.Kind == "slot-missing")
		}
	default:
		return false
	}
	return true
}

// stopPatience bounds the time that a shutdown of PostgreSQL waits for relays: they must not block it.
const stopPatience = 45 * time.Second

// shutdown stops PostgreSQL gracefully and starts it again.
func (w *world) shutdown(down time.Duration) {
	if !w.pg.Up() {
		return // another step has stopped it
	}
	w.pg.Stop()
	for waited := time.Duration(0); w.pg.Stopping(); waited += 100 * time.Millisecond {
		if waited > stopPatience {
			w.check.Fail(history.NotStuck, "PostgreSQL has not been able to stop for %s", waited)
			w.pg.Crash()
			break
		}
		time.Sleep(100 * time.Millisecond) //nolint:forbidigo // simulated
	}
	time.Sleep(down) //nolint:forbidigo // simulated
	w.pg.Start()
}

func (w *world) slotGone() bool {
	w.trapMu.Lock()
	defer w.trapMu.Unlock()
	return w.ended
}
