package reconcile

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// NewRecorder returns the recorder of a leader or of a repair. If the role cannot read all rows it records nothing, since
// nothing could compact the ledger.
func NewRecorder(cfg servers.Config, leader bool) *ledger.Recorder {
	r := ledger.NewRecorder(cfg.Slot.Slot, cfg.DatabaseFor, func(ctx context.Context, conn *pgx.Conn, of stream.State, first uint64) error {
		s, err := slot.Inspect(ctx, conn, cfg.Slot)
		if err != nil {
			return err
		}
		if _, skipped, err := Readable(ctx, conn, cfg.Slot, s); Unprivileged(cmp.Or(err, Hidden(skipped))) {
			return state.ErrUnavailable
		}
		if err := state.Ensure(ctx, conn, cfg.Slot.Publication); err != nil {
			return err
		}
		return Update(ctx, ledger.Ledger{Conn: conn, Slot: cfg.Slot.Slot}, cfg.Slot, s, func(h *ledger.Header) error {
			if leader {
				h.UnrecordedThrough = min(h.UnrecordedThrough, first-1)
			}
			if h.History(ledger.IDOf(of.Created)).Stream == 0 && !h.Stale { // else a newer observation exists or is needed
				h.Observe(ledger.Observation{State: of, At: time.Now()})
			}
			return nil
		})
	})
	r.Repair = !leader
	return r
}

// Update changes the ledger, and notes its existence outside of it, so that its loss is not taken for an upgrade.
func Update(ctx context.Context, l ledger.Ledger, cfg slot.Config, s slot.State, change func(*ledger.Header) error) error {
	had := s.HadLedger(cfg)
	err := l.Update(ctx, had, change)
	if err == nil && !had && s.Publication != nil && s.Publication.MayComment {
		err = slot.NoteLedger(ctx, l.Conn, cfg)
	}
	return err
}
