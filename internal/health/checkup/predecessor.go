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

// checkPredecessor checks whether relay would publish as the job did that has published the outbox so far. It compares
// that job's last messages with their rows, and does nothing once a relay has led.
func (s *inspection) checkPredecessor(ctx context.Context, cfg slot.Config, tail *Tail, o DoctorOptions) (l finding.List) {
	// Either nothing is set up yet, or neither the stored set-up nor the stream's newest message shows a leader.
	beforeFirstLeader := s.seen.Fresh(cfg) || o.NeverLed && !s.seen.Streamed
	if !beforeFirstLeader {
		return nil
	}
	messages := s.predecessorMessages(tail)
	err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		l = fit.ComparePredecessor(ctx, conn, cfg, *s.state, messages)
		return ctx.Err() // the comparison returns no error, so a timeout shows only here
	})
	if err != nil {
		l.Unknown("body", "due times and bodies were not checked: %s", err)
	}
	return l
}

// predecessorMessages returns the known messages that have an event id and are not from a relay, newest first.
func (s *inspection) predecessorMessages(tail *Tail) (messages []fit.Published) {
	var known []stream.Message // oldest first
	if tail != nil {
		known = slices.Clone(tail.others)
	}
	// In a shared stream, the newest message on relay's subjects can be older than the tail.
	if s.newest != nil && (len(known) == 0 || s.newest.Sequence < known[0].Sequence) {
		known = slices.Insert(known, 0, *s.newest)
	}
	for _, m := range slices.Backward(known) {
		if m.EventID != "" && !m.FromRelay() {
			messages = append(messages, fit.Published{Sequence: m.Sequence, ID: m.EventID, Subject: m.Subject, Body: m.Payload})
		}
	}
	return messages
}
