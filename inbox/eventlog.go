package inbox

import (
	"errors"
	"log/slog"
)

func (r *runner) eventLog(d *delivery) *slog.Logger {
	return r.Log.With("event_id", d.ID, "subject", d.Subject, "stream_sequence", d.StreamSequence)
}

// failureLog is eventLog for a line that many events can cause at once; see repeats.go. The lines about a missing
// handler or a handler's commit have their own advice, which a flood of other failures must not hide.
func (r *runner) failureLog(d *delivery, reason error) *slog.Logger {
	cause := ""
	switch {
	case errors.Is(reason, errNoHandler):
		cause = "no handler"
	case errors.As(reason, new(*committedError)):
		cause = "committed"
	}
	return r.repeats.ofEvent(withAggregate(r.eventLog(d), d.AggregateID), cause, d.ID)
}

// withAggregate adds an event's aggregate, if it has one, to the lines about its failure.
func withAggregate(log *slog.Logger, aggregate string) *slog.Logger {
	if aggregate == "" {
		return log
	}
	return log.With("aggregate_id", aggregate)
}

// repeatedLog is for such a line that is not about one event.
func (r *runner) repeatedLog() *slog.Logger { return r.repeats.of(r.Log, "") }
