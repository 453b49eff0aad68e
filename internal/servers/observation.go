package servers

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Observation is a slot's state together with what the stream showed.
//
// Whether there is a gap, and whether a table was served, depends on both servers. [slot.Inspect] asks only PostgreSQL,
// and its State then answers as if the stream had nothing against the slot. So relay puts such questions only to an
// Observation, and the linter rejects them on a plain State. Whoever has a State must choose between [WithStream] and
// [WithoutStream].
type Observation struct{ slot.State }

// WithStream returns the slot's state together with the facts that only the stream has: its identity, its oldest
// message, and its newest one if this slot has sent that. of is zero if the stream is not known, and newest is nil if
// no message could be read.
func WithStream(s slot.State, cfg slot.Config, of stream.State, newest *stream.Message) Observation {
	s.Stream, s.OldestStored = slot.Stream{Name: of.Name, Created: of.Created}, of.Oldest()
	s.Newest = slot.Sent{}
	s.RepairedAt = time.Time{}
	s.Streamed = newest != nil && newest.Of(cfg.Slot)
	if s.Streamed {
		s.Newest = slot.Sent{Origin: newest.Origin, Position: newest.Position, CommittedAt: newest.CommittedAt}
		if newest.Repaired {
			s.RepairedAt = newest.StoredAt
		}
	}
	return Observation{s}
}

// WithoutStream is for a caller that has not asked NATS. It sees recorded gaps and the signs in the catalog. It does
// not see a recreated stream, or a recreated slot whose only sign is an event that its predecessor has sent.
func WithoutStream(s slot.State) Observation { return Observation{s} }

// Reinspect asks PostgreSQL again, and keeps what the stream showed.
func (o Observation) Reinspect(ctx context.Context, conn *pgx.Conn, cfg slot.Config) (Observation, error) {
	s, err := slot.Inspect(ctx, conn, cfg)
	s.Streamed = o.Streamed
	s.Stream = o.Stream
	s.OldestStored = o.OldestStored
	s.Newest = o.Newest
	s.RepairedAt = o.RepairedAt
	return Observation{s}, err
}

// ForgottenSlot returns the fix for tables that only seem to await their first set-up, because --slot is forgotten.
// Otherwise it is empty.
func (o Observation) ForgottenSlot(cfg slot.Config) string {
	if !o.Fresh(cfg) {
		return ""
	}
	return o.NameAdvice(cfg)
}
