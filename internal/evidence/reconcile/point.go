package reconcile

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
)

// Point is where the short path of an automatic repair begins to compare. A clean sweep establishes it, and each pass
// of the audit moves it on.
//
// Its time only selects rows, and a sweep must follow for the others. The rest is evidence, and stands in for the part
// of the ledger that the repair does not read.
type Point struct {
	At         time.Time     `json:"at"`            // the audit's oldest open moment; the slot has passed it
	Backdating time.Duration `json:"backdating_ns"` // the longest recent time from a created_at to its commit
	Relations  []uint32      `json:"relations"`     // the tables and partitions

	Stream    ledger.StreamID `json:"stream"`
	Sequence  uint64          `json:"sequence"`  // the ledger accounts for every sequence up to here
	LastLoss  int64           `json:"last_loss"` // see lastLoss
	Baselines []string        `json:"baselines"` // the tables whose pre-existing rows it lists
}

// Point returns what a comparison that has read the whole ledger shows of a point. The audit adds the rest.
func (e *Evidence) Point() Point {
	return Point{
		Stream: e.streamID(), Sequence: e.AccountedAfter(0), LastLoss: lastLoss(e.header.History(e.streamID())),
		Baselines: slices.Compact(slices.Sorted(slices.Values(e.baselines))),
	}
}

// lastLoss changes whenever the stream is found to have lost messages, even if a repair has made up for them since.
func lastLoss(h ledger.StreamHistory) (chunk int64) {
	for _, loss := range h.Losses {
		chunk = max(chunk, loss.Chunk)
	}
	return chunk
}

// Describes reports whether the stream still has the history that the point knows (I14).
func (p *Point) Describes(o ledger.Observation, h *ledger.Header) bool {
	sameStream := p.Stream == ledger.IDOf(o.Created) && p.Sequence <= o.LastSeq
	return sameStream && !h.Unrepaired && p.LastLoss == lastLoss(h.History(p.Stream))
}

// Lacks reports whether a table or a partition with rows has joined since the point.
func (p *Point) Lacks(heaps []rowset.Heap) bool {
	return slices.ContainsFunc(heaps, func(h rowset.Heap) bool {
		return h.Blocks > 0 && !slices.Contains(p.Relations, h.OID)
	})
}

// chunks returns the part of the ledger that the short path must read for the rows in a span of created_at. vouched is
// the sequence up to which the point stands in for the rest, so that the stream counts as accounted for.
//
// The point does not vouch for everything up to its own Sequence, but only up to the end of the segments that the index
// still lists and the rows do not need. The chunks that are read must account for all later sequences, so a ledger that
// has lost its newer chunks shows holes.
func (p *Point) chunks(x ledger.Index, rows ledger.Span) (wanted []ledger.IDs, vouched uint64) {
	needed := func(s *ledger.Segment) bool {
		followsPoint := s.Stream == p.Stream && s.Last > p.Sequence
		return followsPoint || s.Undated || s.Created.Overlaps(rows, 0)
	}
	newestVouched := 0 // an index into x; 0 also if the point vouches for no segment
	for i := range x {
		if s := &x[i]; s.Stream == p.Stream && !s.Empty() && !needed(s) {
			newestVouched = i
			vouched = max(vouched, s.Last)
		}
	}
	// Select returns the needed ones of the older segments, and every chunk after them. That includes the chunks of
	// newestVouched, which need not be read, and do no harm.
	older := x[:newestVouched]
	return older.Select(needed), vouched
}

// SavePoint replaces the point in the stored horizon by p, or withdraws it if p is nil. A horizon without a point stays
// so: only [SaveHorizon] establishes one. A horizon from a logical restore is dropped, since the update would make it
// trusted again.
func SavePoint(ctx context.Context, conn *pgx.Conn, slot string, p *Point) error {
	return optional(horizonSection().Update(ctx, conn, slot, func(r *state.Record[*Horizon]) error {
		switch {
		case r.Restored:
			r.Value = nil
		case r.Value != nil && r.Value.Point != nil:
			r.Value.Point = p
		}
		return nil
	}))
}
