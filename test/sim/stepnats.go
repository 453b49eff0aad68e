package main

import (
	"github.com/relay/relay/test/sim/jsmodel"
)

func (w *world) natsFault(s Step) bool {
	switch s.Kind {
	case "leaderless":
		w.js.Leaderless(s.For)
	case "nats-down", "nats-outage":
		w.js.Down(s.Lose)
		w.later(s.For, w.js.Start)
	case "nats-freeze":
		w.js.Proc.Freeze()
		w.later(s.For, w.js.Proc.Thaw)
	case "power-cut":
		w.js.PowerCut(s.N)
		w.later(s.For, w.js.Start)
	case "recreate":
		w.js.Delete()
		w.later(s.For, w.js.Create)
	case "foreign":
		subject := "outbox.foreign"
		if s.Lose {
			subject = "others.foreign"
		}
		w.js.Foreign("", subject, "{}")
	case "foreign-id": // the message of a later event, or a forged one with its id
		row := rowOf(w.events + s.N)
		if s.Lose {
			row.Payload = "forged"
		}
		inBatch := w.js.InBatch()
		if w.js.Foreign(row.ID, "outbox."+row.Topic, row.Payload) {
			w.check.Foreign(row.ID, s.Lose)
			if inBatch && s.Lose {
				w.check.ForgedInBatch(row.ID)
			}
		}
	default:
		return false
	}
	return true
}

func (w *world) refusals(s Step) bool {
	change := func(do, undo func(*jsmodel.Faults)) {
		w.js.Fault(do)
		if undo != nil {
			w.later(s.For, func() { w.js.Fault(undo) })
		}
	}
	switch s.Kind {
	case "drop-acks":
		change(func(f *jsmodel.Faults) { f.DropAcks = s.N }, nil)
	case "swallow":
		change(func(f *jsmodel.Faults) { f.Swallow = s.N }, nil)
	case "refuse":
		pass := 0
		if s.Lose { // refuse messages in the middle of those in flight
			pass = s.N
		}
		change(func(f *jsmodel.Faults) { f.Refuse, f.Pass, f.Code = s.N, pass, jsmodel.Codes[s.N%len(jsmodel.Codes)] }, nil)
	case "late":
		change(func(f *jsmodel.Faults) { f.Late = s.For }, nil)
	case "mute":
		change(func(f *jsmodel.Faults) { f.Mute = s.N }, nil)
	case "full":
		change(func(f *jsmodel.Faults) { f.Full = true }, func(f *jsmodel.Faults) { f.Full = false })
	case "no-consumers":
		change(func(f *jsmodel.Faults) { f.NoConsumers = true }, func(f *jsmodel.Faults) { f.NoConsumers = false })
	case "no-api":
		change(func(f *jsmodel.Faults) { f.NoAPI = true }, func(f *jsmodel.Faults) { f.NoAPI = false })
	case "no-atomic":
		change(func(f *jsmodel.Faults) { f.NoAtomic = true }, func(f *jsmodel.Faults) { f.NoAtomic = false })
	case "partial-batch":
		change(func(f *jsmodel.Faults) { f.Partial = s.N }, nil)
	case "stall":
		change(func(f *jsmodel.Faults) { f.Stall = true }, func(f *jsmodel.Faults) { f.Stall = false })
	default:
		return false
	}
	return true
}
