package ledger

import (
	"cmp"
	"context"
	"slices"
)

const (
	mostClaims    = 16 // that one segment leaves behind; a dropped claim only opens a hole
	mostForgotten = 64
)

// Expiry is the deletion of one segment.
type Expiry struct {
	Segment // as its chunks are now: one with a lower id can have committed after the seal
	chunks  []int64
	claims  Ranges
}

// PlanExpiry reads a segment's chunks.
func (l Ledger) PlanExpiry(ctx context.Context, s Segment, h *Header) (Expiry, error) {
	e, history := Expiry{Segment: s}, h.History(s.Stream)
	var acked Bitmap
	err := l.Read(ctx, s.IDs(), nil, func(c *Chunk) error {
		if e.describe(c); c.Baseline == "" || c.Len() > 0 {
			e.chunks = append(e.chunks, c.ID)
		}
		if c.Stream != s.Stream {
			return nil
		}
		valid := history.Accounts(c)
		if !c.Acked {
			e.claims.Add(valid)
			return nil
		}
		for entry := range c.Entries() {
			if valid.Has(entry.Sequence) {
				acked.Add(entry.Sequence)
			}
		}
		return nil
	})
	acked.AddTo(&e.claims)
	return e, err
}

// Expire deletes a segment whose entries no row needs. What its chunks have accounted for, and which tables have a baseline,
// stays in new chunks. Call it inside [Ledger.Update].
func (l Ledger) Expire(ctx context.Context, e *Expiry, h *Header) error {
	var baselines []string
	err := l.Conn.QueryRow(ctx, `WITH deleted AS (DELETE FROM relay_state.ledger WHERE slot = $1 AND id = ANY ($2) RETURNING baseline)
		SELECT array_agg(baseline) FILTER (WHERE baseline <> '') FROM deleted`, l.Slot, append(e.chunks, -e.Through)).Scan(&baselines)
	if err != nil {
		return err
	}
	var kept []Chunk
	for _, table := range baselines {
		kept = append(kept, Chunk{Baseline: table})
	}
	if n := len(h.Streams); n > 0 && h.Streams[n-1].Stream == e.Stream {
		h.ForgottenThrough = max(h.ForgottenThrough, e.Last)
		slices.SortFunc(e.claims, func(a, b Range) int { return cmp.Compare(b.Last-b.First, a.Last-a.First) })
		for _, r := range e.claims[:min(len(e.claims), mostClaims)] {
			kept = append(kept, Chunk{Stream: e.Stream, Range: r})
		}
	}
	return l.Append(ctx, kept...)
}

// LastForgotten returns the span that was forgotten last.
func (h *Header) LastForgotten() Span {
	if len(h.Forgotten) == 0 {
		return Span{}
	}
	return h.Forgotten[len(h.Forgotten)-1]
}

// Forget notes that the table has no row in a span whose entries expire. The span replaces those that it contains.
func (h *Header) Forget(s Span) {
	if s.Empty() {
		return
	}
	others := slices.DeleteFunc(slices.Clone(h.Forgotten), func(old Span) bool { return s.Union(old) == s })
	h.Forgotten = slices.Concat(others[len(others)/mostForgotten:], []Span{s})
}
