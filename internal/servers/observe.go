package servers

import (
	"time"

	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// Observe gives a slot's state the facts that only the stream has. Every command goes through it, so all agree on whether a
// table was served, and whether there is a gap. The stream is zero if it is not known, and newest is nil if no message could
// be read.
func Observe(s *slot.State, cfg slot.Config, of stream.State, newest *stream.Message) {
	s.Stream, s.OldestStored, s.Newest = slot.Stream{Name: of.Name, Created: of.Created}, of.Oldest(), slot.Sent{}
	s.RepairedAt = time.Time{}
	if s.Streamed = newest != nil && newest.Of(cfg.Slot); s.Streamed {
		s.Newest = slot.Sent{Origin: newest.Origin, Position: newest.Position, CommittedAt: newest.CommittedAt}
		if newest.Repaired {
			s.RepairedAt = newest.StoredAt
		}
	}
}
