package balance

import (
	"context"
	"time"

	"github.com/relay/relay/internal/evidence/history"
	"github.com/relay/relay/stream"
)

const (
	newest  = 50_000                 // messages to look at if nothing tells when the event was written
	soon    = 10 * time.Second       // most transactions commit so soon after they have written an event
	overlap = 100 * time.Millisecond // the times of two commits can differ so much from their order
)

// seek looks for the message where the time of its row or id suggests. Not finding it there proves nothing.
func (cfg Config) seek(ctx context.Context, r *stream.Reader, t *Trace, committed time.Time) (err error) {
	last := r.Stream.LastSeq
	from, until := last-min(last, newest), time.Time{}
	switch {
	case t.Table == nil && !cfg.Since.IsZero():
		from, err = r.Since(ctx, cfg.Since.Add(-history.ClockSkew))
	case !committed.IsZero():
		from, err = r.Committed(ctx, committed.Add(-overlap), cfg.Slot.Slot)
		until = committed.Add(soon)
	case !t.CreatedAt.IsZero(): // the time in an id is that of another clock
		from, err = r.Committed(ctx, t.CreatedAt.Add(-soon), cfg.Slot.Slot)
		until = t.CreatedAt.Add(soon)
	}
	if err != nil {
		return err
	}
	const progressEvery = 20_000
	key, read := stream.KeyOf(t.ID), uint64(0)
	err = r.Scan(ctx, max(from, 1), last, func(m stream.Message) bool {
		if cfg.Progress != nil && m.Sequence%progressEvery == 0 {
			cfg.Progress("reading the stream", m.Sequence-from, last-from)
		}
		if m.EventID != "" && stream.KeyOf(m.EventID) == key {
			t.Message = &m
			return false
		}
		read++
		return (until.IsZero() || !m.CommittedAt.After(until)) && read != cfg.Most
	})
	if err == nil && read == cfg.Most && read > 0 && t.Table == nil {
		return ErrMost
	}
	return err
}
