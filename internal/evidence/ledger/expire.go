package ledger

import (
	"cmp"
	"context"
	"slices"

	"github.com/relay/relay/internal/postgres/state"
)

// mostPlaceholders bounds the placeholders between two segments. Adjacent placeholders merge, so there is a second one
// only beyond sequences that were never accounted for, as those of another publisher are while the audit is off.
const mostPlaceholders = 256

// Expiry is the deletion of one segment.
//
// What its chunks have accounted for stays as placeholders: chunks without entries, which take the place of the deleted
// ones. They merge with the placeholders of its expired neighbours, and belong to no segment, so their number does not
// grow with the ledger's age.
type Expiry struct {
	Segment           // as its chunks are now: one with a lower id can have committed after the seal
	chunks    []int64 // to delete, newest first
	accounted Ranges  // the sequences that those chunks account for, which become the placeholders
}

// PlanExpiry prepares the deletion of a segment, and changes nothing. It reads the segment's chunks, and the
// placeholders that expired neighbours have left beside them. It collects the ids of both, and the sequences of the
// segment's stream that they account for. The result's Segment is s, widened to cover what its chunks hold now.
func (l Ledger) PlanExpiry(ctx context.Context, x Index, s Segment, h *Header) (Expiry, error) {
	e := Expiry{Segment: s}
	history := h.History(s.Stream)
	var acked Bitmap
	err := l.Read(ctx, x.around(s), nil, func(c *Chunk) error {
		isPlaceholder := c.Len() == 0 && c.Stream == s.Stream
		if s.IDs().has(c.ID) {
			e.describe(c)
		} else if !isPlaceholder {
			return nil
		}
		if c.Baseline != "" && c.Len() == 0 { // it says that a table has a baseline, and stays
			return nil
		}
		e.chunks = append(e.chunks, c.ID)
		if c.Stream != s.Stream {
			return nil
		}
		// A publisher's chunk accounts only for the sequences of its receipts, and any other for its whole range.
		valid := history.Accounts(c)
		if !c.Acked {
			e.accounted.Add(valid)
			return nil
		}
		for entry := range c.Entries() {
			if valid.Has(entry.Sequence) {
				acked.Add(entry.Sequence)
			}
		}
		return nil
	})
	acked.AddTo(&e.accounted)
	return e, err
}

// Expire deletes a segment whose entries no row needs, and the chunks that [Ledger.PlanExpiry] has listed in e. In
// their place it inserts placeholders: chunks without entries, which go on accounting for the same sequences (I11). It
// also raises h.ForgottenThrough. Call it inside [Ledger.Update].
func (l Ledger) Expire(ctx context.Context, e *Expiry, h *Header) error {
	// The segment's own row, which has the id -Through, goes with its chunks.
	var baselines []string
	err := l.Conn.QueryRow(ctx, `WITH deleted AS (DELETE FROM relay_state.ledger WHERE slot = $1 AND id = ANY ($2) RETURNING baseline)
		SELECT array_agg(baseline) FILTER (WHERE baseline <> '') FROM deleted`, l.Slot, append(e.chunks, -e.Through)).Scan(&baselines)
	if err != nil {
		return err
	}
	// An empty chunk goes on saying that a table has a baseline.
	var kept []state.Statement
	for _, table := range baselines {
		kept = append(kept, l.inserts([]Chunk{{Baseline: table}})...)
	}
	kept = append(kept, l.insertsOfPlaceholders(e)...)
	// The header's ForgottenThrough is a sequence of the stream that was observed last.
	if n := len(h.Streams); n > 0 && h.Streams[n-1].Stream == e.Stream {
		h.ForgottenThrough = max(h.ForgottenThrough, e.Last)
	}
	if len(kept) > 0 {
		_, err = state.Send(ctx, l.Conn, kept...)
	}
	return err
}

// insertsOfPlaceholders returns an INSERT for each placeholder that an expiry leaves. The placeholders reuse the ids of
// the deleted chunks, so there can be no more of them. A loss voids the chunks up to an id, so the highest sequences
// get the highest ids.
func (l Ledger) insertsOfPlaceholders(e *Expiry) (inserts []state.Statement) {
	placeholders := widest(e.accounted, min(len(e.chunks), mostPlaceholders))
	for i, r := range placeholders {
		id := e.chunks[len(placeholders)-1-i] // e.chunks descends, and the placeholders ascend
		inserts = append(inserts, state.Statement{
			SQL: `INSERT INTO relay_state.ledger (slot, id, version, acked, stream, first_seq, last_seq, baseline, entries)
			VALUES ($1, $2, 1, false, $3, $4, $5, '', '')`,
			Args: []any{l.Slot, id, e.Stream, r.First, r.Last},
		})
	}
	return inserts
}

// widest returns the n ranges with the most sequences. A sequence that it omits only counts as unaccounted for.
func widest(all Ranges, n int) (kept Ranges) {
	byWidth := slices.SortedFunc(slices.Values(all), func(a, b Range) int { return cmp.Compare(b.Last-b.First, a.Last-a.First) })
	for _, r := range byWidth[:min(n, len(byWidth))] {
		kept.Add(r)
	}
	return kept
}

// HasUnaccounted reports whether a sequence of a stream up to through lies in the range of no chunk. The server reads
// every chunk for that, but no entry.
//
// The query orders the chunks by their first sequence. There is a gap where one begins beyond the end of all earlier
// ones, or if they all end before through.
func (l Ledger) HasUnaccounted(ctx context.Context, of StreamID, through uint64) (lacks bool, err error) {
	err = l.Conn.QueryRow(ctx, `SELECT coalesce(bool_or(first_seq > covered + 1) OR max(last_seq) < $3, true)
		FROM (SELECT first_seq, last_seq,
			coalesce(max(last_seq) OVER (ORDER BY first_seq ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), 0) AS covered`+ofSlot+`
			AND stream = $2 AND first_seq BETWEEN 1 AND $3) AS chunks`, l.Slot, of, through).Scan(&lacks)
	return lacks, state.Classify(err)
}
