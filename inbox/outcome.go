package inbox

import "context"

// Outcome is the result of an attempt to handle an event, as Config.Observe gets it. Its text suits a metric's label.
type Outcome string

// The outcomes. An attempt that a stop or a database outage interrupts has none, nor has a batch that fails: its events
// are tried again in smaller parts.
const (
	Handled      Outcome = "handled"       // the handler's transaction has committed
	Duplicate    Outcome = "duplicate"     // the event was processed before, and has no second effect
	Failed       Outcome = "failed"        // the event will be tried again, or stays dead after a requested retry
	DeadLettered Outcome = "dead_lettered" // the event was moved to inbox_dead
	Held         Outcome = "held"          // the event was moved to inbox_held, behind an event of its aggregate that failed
	Discarded    Outcome = "discarded"     // a repair has sent the event, which is from before the service's start; see [Serve]
)

// succeeded reports and acks events whose transaction has committed (I16).
func (w *workers) succeeded(ctx context.Context, batch ...*delivery) {
	for _, d := range batch {
		w.repeats.finish(d.ID)
		switch {
		case d.handled:
			w.Observe(d.Message, Handled)
		case d.discarded:
			w.Observe(d.Message, Discarded)
			w.failureLog(d, nil).Info("an event is in inbox_discarded", "reason", beforeStartReason)
		default:
			w.Observe(d.Message, Duplicate)
		}
	}
	w.origin.ack(ctx, batch)
}
