package audit

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
)

// pass is one comparison of the audit, of whatever rows.
type pass struct {
	began    *facts // the check that it follows
	selected reconcile.Selection
	duty     Duty
	progress rowset.Progress
	// learn records the comparison, and returns its counts.
	learn func(context.Context, *reconcile.Comparison) (reconcile.Tally, error)
}

// notAllRows is the xmin for record after a comparison that has not seen every row. No segment then counts as unneeded.
const notAllRows = 0

// run runs the comparison of a pass, and returns the counts that p.learn gives. If events are missing and there is a
// duty, it sends the rows that were never stored (I12), and counts only those that are left. If any stay missing, it
// records a gap for the slot. Without the ledger it neither sends nor records.
func (a *Auditor) run(ctx context.Context, conn *pgx.Conn, nc *nats.Conn, p pass) (tally reconcile.Tally, err error) {
	o := reconcile.Options{
		Config: a.Config, Wait: catchUp, Passed: a.Relay.Passed, Background: true,
		Gap: a.Relay.Status().UnrecordedGap, Progress: p.progress,
	}
	// ended keeps the comparison for what it has seen. Its rows can no longer be read once Run has returned.
	var ended *reconcile.Comparison
	err = reconcile.Run(ctx, conn, nc, p.selected, o, func(ctx context.Context, c *reconcile.Comparison) (err error) {
		if err := a.stillHeld(ctx, conn, c, p.began); err != nil {
			return err
		}
		ended = c
		tally, err = p.learn(ctx, c)
		return err
	})
	if err != nil || tally.Counts[verdict.Missing] == 0 || !ended.HasLedger() {
		return tally, err
	}
	// The sending must wait until the comparison has ended. A migration could queue behind the comparison's lock on the
	// table, and the sender behind that migration.
	if p.duty != 0 {
		left, err := a.SendLate(ctx, tally.Unsent, o)
		if err != nil {
			return tally, fmt.Errorf("send the events that the last repair has left to the sweep: %w", err)
		}
		tally.Counts[verdict.Missing] = min(tally.Counts[verdict.Missing], left)
		if tally.Counts[verdict.Missing] == 0 {
			return tally, nil
		}
	}
	return tally, a.recordGap(ctx, conn, ended)
}

// record writes what a pass has learned. xmin is that of [reconcile.Comparison.ReviseSegments].
func record(ctx context.Context, c *reconcile.Comparison, xmin uint64) (tally reconcile.Tally, err error) {
	if !c.HasLedger() && c.Unreadable != nil {
		return tally, finding.List{finding.Of("audit", c.Unreadable)}.Err()
	}
	if tally, err = c.WriteLedger(ctx); err != nil || !c.HasLedger() {
		return tally, err
	}
	return tally, c.ReviseSegments(ctx, xmin)
}

// recordGap notes a gap in the slot's record, after a pass has found missing events. That ends the slot rule for those
// who cannot read the ledger: a role without the grant, and an earlier release.
func (a *Auditor) recordGap(ctx context.Context, conn *pgx.Conn, c *reconcile.Comparison) error {
	latest, err := reconcile.LoadSummary(ctx, conn, a.Slot.Slot)
	if err != nil {
		return err
	}
	repairedSince := latest.Swept().After(c.Rows.Now)
	if repairedSince || c.State.Gap(a.Slot) != "" {
		return nil
	}
	return c.State.Record(ctx, conn, a.Slot, "the audit has found events that the slot never delivered")
}

// sliced is the result of one slice.
type sliced struct {
	reconcile.Tally
	rows        uint64
	blocks      int64
	wholeLedger bool // was read, because the evidence around the rows' times did not settle them all
}

// compareSlice compares the rows of one slice. It first seals the receipts that have arrived during this turn, because
// every comparison reads all that are unsealed.
func (t *turn) compareSlice(ctx context.Context, slice rowset.Slice) (s sliced, err error) {
	if t.now.hasLedger {
		if err := (ledger.Ledger{Conn: t.conn, Slot: t.Slot.Slot}).Refresh(ctx, t.now.view); err != nil {
			return s, err
		}
	}
	s.Tally, err = t.run(ctx, t.conn, t.nc, pass{
		began: t.now, selected: reconcile.Slice(slice, t.now.view.Index), duty: t.now.duty, progress: t.progress,
		learn: func(ctx context.Context, c *reconcile.Comparison) (reconcile.Tally, error) {
			s.rows = c.Rows.Len()
			s.blocks = c.Rows.Blocks
			s.wholeLedger = c.ReadWholeLedger()
			return record(ctx, c, notAllRows)
		},
	})
	t.alive()
	return s, err
}
