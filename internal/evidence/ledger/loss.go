package ledger

import (
	"cmp"
	"context"
	"math"
	"slices"
)

// Loss is a range of sequences whose messages were purged, or lost with a part of the broker's store. Their receipts
// prove nothing, even after the stream's limits would have removed the messages anyway.
type Loss struct {
	Range
	Chunk int64 `json:"chunk"` // the ledger's newest when the loss was found; later chunks are about later messages
	// Rewound means that the broker went back to an older store, and issues the sequences from First on again.
	Rewound bool `json:"rewound,omitempty"`
}

const mostLosses = 256 // of one stream

// Lose notes a loss of the stream that was observed last. A broker that has gone back has lost every sequence from
// First on, so such a loss has no upper end.
func (h *Header) Lose(loss Loss) {
	if loss.Rewound {
		loss.Last = math.MaxInt64
	}
	history := &h.Streams[len(h.Streams)-1]
	losses := slices.Concat(history.Losses, []Loss{loss})
	if len(losses) > mostLosses { // the two oldest become one, which keeps too many rows rather than too few
		a, b := losses[0], losses[1]
		losses[1] = Loss{
			Range:   Range{First: min(a.First, b.First), Last: max(a.Last, b.Last)},
			Chunk:   max(a.Chunk, b.Chunk),
			Rewound: a.Rewound || b.Rewound,
		}
		losses = losses[1:]
	}
	history.Losses = losses
	h.Unrepaired = true
}

// Lost reports whether a loss voids the receipt that a chunk has for a sequence.
func (h StreamHistory) Lost(chunk int64, sequence uint64) bool {
	return slices.ContainsFunc(h.Losses, func(l Loss) bool { return chunk <= l.Chunk && l.Has(sequence) })
}

// voids reports whether one loss voids every receipt of a segment.
func (h StreamHistory) voids(s *Segment) bool {
	return slices.ContainsFunc(h.Losses, func(l Loss) bool { return s.Through <= l.Chunk && l.Has(s.First) && l.Has(s.Last) })
}

// Accounts returns the part of a chunk's range that the broker has not issued again since.
func (h StreamHistory) Accounts(c *Chunk) Range {
	r := c.Range
	for _, l := range h.Losses {
		if l.Rewound && c.ID <= l.Chunk {
			r.Last = min(r.Last, l.First-1)
		}
	}
	return r
}

// Receipts finds the receipts of one stream by their sequence.
type Receipts struct {
	Ledger
	Index   Index
	History StreamHistory
	Through int64 // the newest chunk to look at; 0: any
}

// Found is a receipt, with the created_at of its chunk's rows. Its sequence is 0 if there is none.
type Found struct {
	Entry
	Created Span
}

// Around returns a span that probably has the created_at of the receipt's row.
func (f Found) Around() Span {
	if f.Created.Empty() { // an earlier release has written it
		const longest = 10_000_000 // microseconds from created_at to the commit
		return Span{f.Committed - longest, f.Committed + longest}
	}
	return f.Created
}

// Last returns the receipt with the highest sequence in a range that no loss voids. Its Sequence is 0 if there is none.
//
// It searches the tail, and then the segments from the newest to the oldest, skipping those that end before the
// sequence of the best receipt so far.
func (r Receipts) Last(ctx context.Context, in Range) (best Found, err error) {
	if in.Empty() {
		return best, nil
	}
	tail := r.Index.Tail()
	newestChunk := cmp.Or(r.Through, tail.Through) // an r.Through of 0 sets no limit
	if err := r.improve(ctx, IDs{After: tail.After, Through: newestChunk}, in, &best); err != nil {
		return best, err
	}
	for i := range slices.Backward(r.Index) {
		s := &r.Index[i]
		inRange := s.Stream == r.History.Stream && s.First <= in.Last && s.Last >= in.First
		mayBeBetter := s.Last >= best.Sequence
		if !inRange || !mayBeBetter || r.History.voids(s) {
			continue
		}
		chunks := IDs{After: s.After, Through: min(s.Through, newestChunk)}
		if err := r.improve(ctx, chunks, in, &best); err != nil {
			return best, err
		}
	}
	return best, nil
}

// improve searches the chunks ids for the receipt with the highest sequence in the range in, and puts it into best
// unless that has a better one. It reads one chunk at a time, since the first is usually right, and none that a loss
// voids as a whole.
func (r Receipts) improve(ctx context.Context, ids IDs, in Range, best *Found) error {
	// The query takes the losses as three parallel arrays.
	var lostChunks, lostFrom, lostTo []int64
	for _, l := range r.History.Losses {
		lostChunks = append(lostChunks, l.Chunk)
		lostFrom = append(lostFrom, int64(l.First))
		lostTo = append(lostTo, int64(l.Last))
	}
	// Each query returns the next chunk in descending order of (last_seq, id), and these two are the key of the
	// previous one. The loop ends when no chunk is left that reaches the sequence of the best receipt.
	beforeSequence := uint64(math.MaxInt64)
	beforeID := int64(0)
	for found := true; found; {
		found = false
		err := r.read(ctx, func(c *Chunk) error {
			beforeSequence = c.Last
			beforeID = c.ID
			*best = r.bestOf(c, in, *best)
			found = true
			return nil
		}, `entries`+ofSlot+` AND id > $2 AND id <= $3 AND stream = $4 AND first_seq <= $5 AND last_seq >= $6
			AND (last_seq, id) < ($7, $8) AND octet_length(entries) > 0
			AND NOT EXISTS (SELECT FROM unnest($9::bigint[], $10::bigint[], $11::bigint[]) AS lost (chunk, first, last)
				WHERE id <= chunk AND first <= first_seq AND last_seq <= last)
			ORDER BY last_seq DESC, id DESC LIMIT 1`,
			ids.After, ids.Through, r.History.Stream, in.Last, max(in.First, best.Sequence), beforeSequence, beforeID,
			lostChunks, lostFrom, lostTo)
		if err != nil {
			return err
		}
	}
	return nil
}

// bestOf returns the receipt with the highest sequence, among best and those of a chunk that lie in the range in.
// Receipts that a loss voids, and those of duplicate acks, do not count.
func (r Receipts) bestOf(c *Chunk, in Range, best Found) Found {
	for e := range c.Entries() {
		stands := e.Kind == Receipt && !e.Duplicate && !r.History.Lost(c.ID, e.Sequence)
		// An event that is inserted again gets a second receipt for the same sequence. The earlier receipt is better,
		// because it tells the age of the message.
		firstAck := e.Sequence == best.Sequence && e.Key == best.Key && e.Committed < best.Committed
		better := e.Sequence > best.Sequence || firstAck
		if stands && in.Has(e.Sequence) && better {
			best = Found{e, c.Created}
		}
	}
	return best
}

// Suffix returns the receipts at the end of a range for which a condition holds, as a range that is empty if it does
// not hold for the last one. It assumes that the condition holds for all receipts after the first for which it does.
//
// It is a bisection in which in shrinks to the sequences that are still undecided. The first probe is the whole range,
// so one call of holds is enough if the last receipt fails it. Each later probe is the lower half of in.
func (r Receipts) Suffix(ctx context.Context, in Range, holds func(Entry) (bool, error)) (suffix Range, err error) {
	for probe := in; !in.Empty(); probe = (Range{in.First, in.First + (in.Last-in.First)/2}) {
		receipt, err := r.Last(ctx, probe)
		is := false
		if err == nil && receipt.Sequence != 0 {
			is, err = holds(receipt.Entry)
		}
		switch {
		case err != nil:
			return Range{}, err
		case is: // it holds for all later receipts too, so the suffix can only begin earlier
			suffix = suffix.With(receipt.Sequence)
			in.Last = receipt.Sequence - 1
		default: // the suffix begins after the probe
			in.First = probe.Last + 1
		}
	}
	return suffix, nil
}
