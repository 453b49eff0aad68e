package balance

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/slot"
)

// filled returns what to note with the slot, given the rows that stay unsent: earlier counts those from before relay's
// service, and open the missing and unknown ones.
func (c *comparison) filled(earlier, open uint64) slot.Filled {
	f := slot.Filled{Left: earlier, Unsent: c.unsent, MayBeLost: c.report.MayBeLost}
	f.Incomplete = open > 0 || !c.Selection.AllRows() || rowset.Hidden(c.Skipped) != nil
	oldestIsPast := c.oldest != 0 && c.oldest < c.Rows.Now.UnixMicro() // created_at can be absent, or in the future
	if earlier == 0 && oldestIsPast {
		f.Since = time.UnixMicro(c.oldest)
	}
	return f
}

// parkReused parks the rows whose id another event has, if there is no ledger to note that. Otherwise nothing would
// show it once the other event's message is gone.
func (c *comparison) parkReused(ctx context.Context, conn *pgx.Conn) error {
	if c.hasLedger() || len(c.reused) == 0 {
		return nil
	}
	err := slot.ParkReused(ctx, conn, c.Slot, c.reused)
	// A refusal to park is no error here. These ids are in c.unsent too, so a recorded repair tries to park them
	// again, and leaves the slot's begin unsettled if that is refused.
	if errors.As(err, new(*slot.ParkError)) {
		return nil
	}
	return err
}

// storeResult stores what a comparison of all rows has found. It writes the ledger, updates the parked ids, closes the
// slot's gap if nothing is missing, and saves the summary for status. Once it has written the ledger it ends the
// snapshot, so no row can be read afterwards.
func (c *comparison) storeResult(ctx context.Context, conn *pgx.Conn) error {
	if c.State.Publication == nil || !c.Selection.AllRows() {
		return nil
	}
	tally, err := c.WriteLedger(ctx)
	if err != nil {
		return err
	}
	if err := c.Rows.Release(ctx); err != nil { // recordRepair may inspect, and so lock, the tables on conn
		return err
	}
	if len(tally.Lost) > 0 {
		c.report.Untold = append(c.report.Untold, fmt.Sprintf("what became of %d parked events whose rows were deleted, such as %q: "+
			"they are lost, unless they were inserted again with new ids",
			len(tally.Lost), tally.Lost[0]))
	}
	if err := c.updateSlotRecord(ctx, conn, slices.Concat(tally.Resolved, tally.Lost)); err != nil {
		return err
	}
	if !c.Complete() { // the summary stands for all rows that the slot is responsible for, and some were not selected
		return nil
	}
	summary := tally.Summary(c.Rows.Now)
	summary.Missing = min(summary.Missing, c.report.Counts[Missing]) // the unstorable ones count as parked
	return reconcile.SaveSummary(ctx, conn, c.Slot.Slot, &summary)
}

// updateSlotRecord updates the parked ids, of which those in obsolete need not stay. If the slot exists and no event
// can be missing, it also records the repair.
func (c *comparison) updateSlotRecord(ctx context.Context, conn *pgx.Conn, obsolete []string) error {
	r := c.report
	f := c.filled(r.Counts[Earlier], r.Counts[Missing]+r.Count(Unknown))
	f.Stored = obsolete
	// Unparking comes first, to make room in the list for f.Unsent. A missing privilege is left for RecordRepair to
	// report.
	if err := slot.Unpark(ctx, conn, c.Slot, obsolete); err != nil && !errors.Is(err, state.ErrUnavailable) {
		return err
	}
	if err := c.parkReused(ctx, conn); err != nil {
		return err
	}
	mayBeMissing := f.Incomplete || r.Undecided // Undecided: the slot has not caught up, so rows may only look pending
	if mayBeMissing || c.SlotGone {
		return nil
	}
	return c.recordRepair(ctx, conn, f)
}

// recordRepair records with the slot that nothing is missing. If the role may not, the report's NoteSQL gets the
// statement for the publication's owner. Otherwise, if rows from before relay's service are left unsent, its SettledSQL
// gets the statement which declares that they need not be sent.
func (c *comparison) recordRepair(ctx context.Context, conn *pgx.Conn, f slot.Filled) (err error) {
	r := c.report
	r.NoteSQL, err = c.State.RecordRepair(ctx, conn, c.Slot, f)
	if err != nil {
		return err
	}
	if f.Left == 0 || r.NoteSQL != "" {
		return nil
	}
	recorded, err := slot.Inspect(ctx, conn, c.Slot) // the statement must match the new comment
	if err != nil {
		return err
	}
	r.SettledSQL = recorded.SettledSQL(c.Slot) //nolint:staticcheck // for Report.SettledSQL
	return nil
}
