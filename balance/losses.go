package balance

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/slot"
)

// commitSkew allows for a transaction that reads the clock before another one, and writes its commit record after it.
const commitSkew = 100 * time.Millisecond

// reportLosses sets the report's MayBeLost: the times without a slot whose rows may have been deleted, so that no
// comparison can find their events. These are the recorded intervals, and the latest outage unless the tables have
// evidently kept its rows. retention is the age at which relay deletes delivered rows, or 0.
func (c *comparison) reportLosses(ctx context.Context, retention time.Duration) error {
	losses := c.State.Losses(c.Slot)
	outage := c.State.Outage(c.Slot)
	c.report.MayBeLost = losses.Intervals
	if c.SlotGone {
		outage.To = c.State.At
	}
	// The evidence needs the last delivered row, which may be in a table that is not compared. Then a repair leaves a
	// gap, which the next one looks at.
	partial := rowset.Hidden(c.Skipped) != nil || len(c.State.JudgeServed(c.Slot)) > 0
	noOutage := !c.SlotGone && !outage.Gap
	if c.NeverServed || partial || noOutage {
		return nil
	}
	return c.reportOutage(ctx, losses, outage, retention)
}

// reportOutage sets the report's MayBeLost to the recorded losses and the outage, if rows of that time may have been
// deleted. retention is the age at which relay deletes delivered rows, or 0.
func (c *comparison) reportOutage(
	ctx context.Context, losses slot.Losses, outage slot.Outage, retention time.Duration,
) error {
	rows, lastCommit, err := c.keptRows(ctx, retention)
	if err != nil {
		return err
	}
	newSlotMayHaveDelivered := outage.Gap && !outage.Unread
	deliveredUntil := lastCommit.Add(-commitSkew)
	switch {
	case newSlotMayHaveDelivered:
		rows.Resumed = lastCommit.After(outage.Before)
		if rows.OlderKept, err = c.keepsDelivered(ctx, outage.Before); err != nil {
			return err
		}
	case !outage.Continued && deliveredUntil.After(outage.From): // the outage began later than the record shows
		outage.From = deliveredUntil
	}
	// If an interrupted repair has recorded the outage's first part as a loss, the rest is one too: what that repair
	// has sent says nothing about the rows that it could not send.
	doubtful := rows.MayBeLost() || outage.Continued && c.SlotGone
	hasInterval := !outage.From.IsZero() && outage.From.Before(outage.To)
	if doubtful && hasInterval {
		c.report.MayBeLost = losses.With(slot.Interval{From: outage.From.UTC(), To: outage.To.UTC()}).Intervals
	}
	return nil
}

// keptRows returns the evidence on whether rows stay in the tables, and the commit time of the last delivered event,
// zero if that is not known. retention is the age at which relay deletes delivered rows, or 0.
func (c *comparison) keptRows(
	ctx context.Context, retention time.Duration,
) (rows verdict.KeptRows, lastCommit time.Time, err error) {
	rows, lastCommit, err = c.KeepsRows(ctx)
	if err != nil || retention <= 0 {
		return rows, lastCommit, err
	}
	// A last delivered event that is older than the retention may have been pruned by a release that left no note.
	pastRetention := !lastCommit.IsZero() && c.Rows.Now.Sub(lastCommit) > retention
	rows.Prunes = true
	rows.LastPruned = rows.LastPruned || pastRetention
	return rows, lastCommit, nil
}

// keepsDelivered reports whether a table has the row of a delivered event that was committed by a time.
func (c *comparison) keepsDelivered(ctx context.Context, by time.Time) (kept bool, err error) {
	err = c.Each(ctx, func(v reconcile.Verdict) {
		delivered := v.Kind == verdict.Stored || v.Kind == verdict.Expired
		kept = kept || delivered && v.Committed() <= by.UnixMicro()
	})
	return kept, err
}

// acceptLosses records that the operator accepts the intervals that may be lost, through a time. If the slot was
// recreated and its record lacks that gap, it records the gap first, because the outage's interval would otherwise go
// on growing.
func (c *comparison) acceptLosses(ctx context.Context, conn *pgx.Conn, through time.Time) error {
	gap := c.State.NewGap(c.Slot)
	// Somebody has finished creating a slot without a repair, and the slot's record does not have that gap yet.
	unrecordedOutage := gap != "" && !c.State.Slot.Unfinished() && c.State.Outage(c.Slot).Gap
	if unrecordedOutage {
		if err := c.State.Record(ctx, conn, c.Slot, gap); err != nil {
			return err
		}
	}
	return slot.AcceptLosses(ctx, conn, c.Slot, through)
}

// recordLosses stores the report's intervals that may be lost in the slot's record. It must precede whatever sends an
// event or closes a gap, since both destroy the evidence.
func (c *comparison) recordLosses(ctx context.Context, conn *pgx.Conn) error {
	if slices.Equal(c.report.MayBeLost, c.State.Losses(c.Slot).Intervals) {
		return nil
	}
	return c.State.RecordLosses(ctx, conn, c.Slot, c.report.MayBeLost)
}
