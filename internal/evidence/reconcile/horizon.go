package reconcile

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
)

// Horizon divides the rows that a pass over all rows has verified from those that it may not have seen. It is stored in
// the outbox's database, so a promoted standby has one that is true of its own history.
type Horizon struct {
	Xmin      uint64          `json:"xmin"`      // older transactions had ended before the pass
	Relations []uint32        `json:"relations"` // the tables and partitions that it read
	Stream    ledger.StreamID `json:"stream"`
	Sequence  uint64          `json:"sequence"` // the ledger accounted for the stream up to here
	// Point may be nil. A leader of release 0.5.0 drops this key with each horizon that it stores or withdraws.
	Point *Point `json:"point,omitempty"`
}

// Unverified is a filter for the rows beyond the horizon: those whose transaction is no older than Xmin, and all rows
// of a partition that the pass did not read, since an attached partition brings rows of any age.
func (h *Horizon) Unverified(t rowset.Table) string {
	// A newer transaction has a smaller age. age counts from an id that its first call in a transaction fixes, so no
	// recent row has a negative one.
	condition := fmt.Sprintf("age(xmin) BETWEEN 0 AND (SELECT age('%d'::xid))", uint32(h.Xmin))
	for _, heap := range t.Heaps {
		if !slices.Contains(h.Relations, heap.OID) {
			condition += fmt.Sprintf(" OR tableoid = %d", heap.OID)
		}
	}
	return condition
}

func horizonSection() state.Section[*Horizon] {
	return state.Section[*Horizon]{Name: "horizon", Version: 1}
}

// SaveHorizon stores a horizon. Nil withdraws the last one.
func SaveHorizon(ctx context.Context, conn *pgx.Conn, slot string, h *Horizon) error {
	return optional(horizonSection().Update(ctx, conn, slot, func(r *state.Record[*Horizon]) error {
		r.Value = h
		return nil
	}))
}

// LoadHorizon returns the stored horizon, nil if there is none to trust. next is a recent transaction id.
func LoadHorizon(ctx context.Context, conn *pgx.Conn, slot string, next uint64) (*Horizon, error) {
	r, err := horizonSection().Load(ctx, conn, slot)
	if err != nil || r.Restored || r.Value == nil {
		return nil, optional(err)
	}
	if next-r.Value.Xmin > math.MaxInt32/2 { // age() would soon wrap around
		return nil, nil
	}
	return r.Value, nil
}

// supports reports whether the ledger and the stream are still those that the audit has verified up to a horizon.
func (e *Evidence) supports(h *Horizon) bool {
	sameHistory := h.Stream == e.streamID() && h.Sequence <= e.bound && !e.header.Unrepaired
	return sameHistory && e.Unaccounted(ledger.Range{First: 1, Last: h.Sequence}).Empty()
}
