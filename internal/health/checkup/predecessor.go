package checkup

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/setup/fit"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// checkPredecessor checks whether relay would publish as the job did that has published the outbox so far. It collects
// that job's last messages from the stream, newest first, and fit.ComparePredecessor compares them with their rows. It
// does nothing once a relay has led.
func (s *inspection) checkPredecessor(ctx context.Context, cfg slot.Config, tail *Tail, o DoctorOptions) (l finding.List) {
	// Either nothing is set up yet, or neither the stored set-up nor the stream's newest message shows a leader.
	beforeFirstLeader := s.seen.Fresh(cfg) || o.NeverLed && !s.seen.Streamed
	if !beforeFirstLeader {
		return nil
	}
	var last []stream.Message // oldest first
	if tail != nil {
		last = slices.Clone(tail.others)
	}
	// In a shared stream, the newest message on relay's subjects can be older than the tail.
	if s.newest != nil && (len(last) == 0 || s.newest.Sequence < last[0].Sequence) {
		last = slices.Insert(last, 0, *s.newest)
	}
	var messages []fit.Published
	for _, m := range slices.Backward(last) {
		if m.EventID != "" && !m.FromRelay() {
			messages = append(messages, fit.Published{Sequence: m.Sequence, ID: m.EventID, Subject: m.Subject, Body: m.Payload})
		}
	}
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		l = fit.ComparePredecessor(ctx, conn, cfg, *s.state, messages)
		return ctx.Err() // the comparison returns no error, so a timeout shows only here
	})
	if err != nil {
		l.Unknown("body", "due times and bodies were not checked: %s", err)
	}
	return l
}
