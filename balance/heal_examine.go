package balance

import (
	"context"
	"errors"
)

// skipsEvents compares tables and stream, and reports whether the slot stands past rows whose events were never stored.
// If it does not, skipsEvents also stores what must precede delivery from that slot. If a refusal forbids leaving the
// older rows to the sweep, it compares again on the long path.
func (h *healer) skipsEvents(ctx context.Context) (skips bool, err error) {
	selected, err := h.selection(ctx)
	if err != nil {
		return false, err
	}
	o := h.options(ctx)
	o.Peek = true
	o.NoLeader = true
	examine := func(ctx context.Context, c *comparison) error {
		skips = h.showsSkippedEvents(c)
		if skips {
			return nil
		}
		return h.letSlotStay(ctx, c)
	}
	err = h.sender.compare(ctx, h.conn, selected, o, examine)
	if errors.Is(err, errWouldRefuse) {
		err = h.sender.compare(ctx, h.conn, h.path.LongPath(errWouldRefuse.Error()), o, examine)
	}
	return skips, err
}

// showsSkippedEvents reports whether a comparison has found an event that was never stored. If the slot is known to be
// recreated, an event that it may have skipped is enough.
func (h *healer) showsSkippedEvents(c *comparison) bool {
	// An event that was stored and then removed counts as missing, too, but the slot has not skipped it.
	neverStored := c.report.Counts[Missing] > c.report.Removed
	return neverStored || h.state.Recreated(h.Slot) && c.mayHaveSkipped()
}

// letSlotStay stores what must precede delivery from a slot that has skipped none of the compared rows: after the
// short path the duty to sweep the older rows, and for a recreated slot the note that it was examined.
func (h *healer) letSlotStay(ctx context.Context, c *comparison) error {
	if err := h.checkShortPath(ctx, c); err != nil {
		return err
	}
	if err := h.leaveOlderToSweep(ctx, c); err != nil {
		return err
	}
	if !h.state.Recreated(h.Slot) {
		return nil
	}
	return h.recordExamined(ctx, c)
}

// recordExamined records that a recreated slot has skipped no row, so that it leaves no gap. The slot is not replaced,
// because only it has the events whose rows were deleted since it began.
func (h *healer) recordExamined(ctx context.Context, c *comparison) error {
	begin, _ := h.state.Begin(h.Slot)
	if begin.Gap && !begin.Settled { // the record has an open gap already, which the relay will extend by this outage
		return nil
	}
	if err := c.reportLosses(ctx, h.Retention); err != nil {
		return err
	}
	return c.State.RecordExamined(ctx, h.conn, h.Slot, c.report.MayBeLost)
}

// mayHaveSkipped reports whether a row that is not missing is unsettled all the same, and neither the ledger nor the
// slot's record lists it.
func (c *comparison) mayHaveSkipped() bool {
	if c.report.Count(Unknown) > c.doubts.Noted { // the ledger lists only the noted ones
		return true
	}
	unsendable := c.report.Counts[IDReused] + c.report.Counts[Unstorable]
	return unsendable > 0 && !c.parkedAlready()
}
