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

// seek looks for the event's message, and sets t.Message if it finds it. With a row, it reads around committed, the
// row's time, unless that is zero. Without a row, it reads from Config.Since on, if that is set. In the other cases it
// tries the time in the id, and then the newest messages. Not finding the message proves nothing.
func (cfg Config) seek(ctx context.Context, r *stream.Reader, t *Trace, committed time.Time) error {
	switch {
	case t.Table == nil && !cfg.Since.IsZero():
		from, err := r.Since(ctx, cfg.Since.Add(-history.ClockSkew))
		if err != nil {
			return err
		}
		return cfg.scan(ctx, r, t, from, time.Time{})
	case !committed.IsZero():
		return cfg.scanAround(ctx, r, t, committed, overlap)
	case !t.CreatedAt.IsZero(): // the time in an id is that of another clock
		if err := cfg.scanAround(ctx, r, t, t.CreatedAt, soon); err != nil || t.Message != nil {
			return err
		}
	}
	// Nothing tells the time, or the id's transaction has committed long after it.
	var from uint64
	if r.Stream.LastSeq > newest {
		from = r.Stream.LastSeq - newest
	}
	return cfg.scan(ctx, r, t, from, time.Time{})
}

// scanAround reads the messages that were committed from a while before a time until soon after it.
func (cfg Config) scanAround(ctx context.Context, r *stream.Reader, t *Trace, at time.Time, before time.Duration) error {
	from, err := r.Committed(ctx, at.Add(-before), cfg.Slot.Slot)
	if err != nil {
		return err
	}
	return cfg.scan(ctx, r, t, from, at.Add(soon))
}

// scan reads the stream from a sequence on, and sets t.Message if it finds the event's message. It also ends when it
// has read Config.Most messages, unless that is 0, or has passed the commit time until, unless that is zero. For an
// event without a row, reaching Config.Most is ErrMost.
func (cfg Config) scan(ctx context.Context, r *stream.Reader, t *Trace, from uint64, until time.Time) error {
	const progressEvery = 20_000
	key := stream.KeyOf(t.ID)
	last := r.Stream.LastSeq
	read := uint64(0)
	err := r.Scan(ctx, max(from, 1), last, func(m stream.Message) bool {
		if cfg.Progress != nil && m.Sequence%progressEvery == 0 {
			cfg.Progress("reading the stream", m.Sequence-from, last-from)
		}
		if m.EventID != "" && stream.KeyOf(m.EventID) == key {
			t.Message = &m
			return false
		}
		read++
		tooLate := !until.IsZero() && m.CommittedAt.After(until)
		return !tooLate && read != cfg.Most
	})
	if err != nil {
		return err
	}
	cutShort := cfg.Most > 0 && read == cfg.Most
	if cutShort && t.Table == nil { // with a row, the comparison that follows gives the verdict
		return ErrMost
	}
	return nil
}
