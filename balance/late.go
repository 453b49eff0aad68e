package balance

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/audit"
	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
)

// SendLate is the leader's part of a repair that has compared only the recent rows. It compares a slice in which
// the audit has found missing events, and sends the rows that were never stored and are not parked. It returns how many
// it has sent, and how many others there still lack their events.
//
// It compares under the repair's lock, so no other repair can have sent them in between (I12). After a migration it
// compares again itself, because the audit's next pass would not notice that the migration has destroyed rows.
// Without an [audit.Duty] it only counts.
func (h Heal) SendLate(ctx context.Context, rows rowset.Slice, o reconcile.Options) (sent, left uint64, err error) {
	r := Repair{Config: h.Config, Log: h.Log, Paused: h.paused, unattended: true, planned: &reconcile.Planned{}}
	defer r.closePlan()
	late := &lateSending{Repair: &r, rows: rows, opts: o}
	err = h.leased(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		h.Starved = func(reason string) { audit.Starved(ctx, conn, h.Slot.Slot, h.Log, reason) }
		err := h.persist(ctx, conn, nil, func() error { return late.attempt(ctx, conn) })
		if err != nil {
			return err
		}
		// A warning that Starved has stored would otherwise stay until the sweep ends, which can take a day.
		return reconcile.ClearRestarts(ctx, conn, h.Slot.Slot)
	})
	sent = r.sending.sent
	if late.missing > sent {
		left = late.missing - sent
	}
	return sent, left, err
}

// lateSending is one call of [Heal.SendLate].
type lateSending struct {
	*Repair
	rows    rowset.Slice
	opts    reconcile.Options
	missing uint64 // the events that earlier attempts have sent, and those that the last one has found
}

// attempt compares the rows once, and counts those that lack their events. Under a duty it also sends those that were
// never stored.
func (l *lateSending) attempt(ctx context.Context, conn *pgx.Conn) error {
	return l.compare(ctx, conn, reconcile.Unsent(l.rows), l.opts, func(ctx context.Context, c *comparison) error {
		if c.SlotGone {
			return errors.New("the slot is gone")
		}
		// After a rewrite every row can count as pending. Such rows are neither sent nor left, so the audit would take
		// them for delivered. Therefore its pass must fail, and is repeated.
		if c.report.Undecided {
			return errLeaderBehind
		}
		duty, err := audit.LoadDuty(ctx, conn, l.Slot.Slot)
		l.missing = l.sending.sent + uint64(c.absent.Len())
		if err != nil || duty == 0 { // without a duty the rows are only counted (I12)
			return err
		}
		return l.sendNeverStored(ctx, conn, c)
	})
}

// sendNeverStored narrows the comparison's absent rows to those that were never stored and are not parked, and sends
// them.
func (r *Repair) sendNeverStored(ctx context.Context, conn *pgx.Conn, c *comparison) error {
	all := c.absent.Sorted()
	c.absent = extsort.New(byLocation, false)
	defer c.absent.Close()
	for all.Peek() != nil {
		v := all.Pop()
		if v.Kind == verdict.Missing && !v.Parked {
			c.absent.Add(v)
		}
	}
	if err := all.Err(); err != nil {
		return err
	}
	chosen, err := c.choose(ctx, conn, "", "")
	if err != nil {
		return err
	}
	defer chosen.events.Close()
	if err := r.rememberUnsent(chosen, 0); err != nil {
		return err
	}
	if _, err := c.WriteLedger(ctx); err != nil { // sending can push the evidence about other rows out of the stream
		return err
	}
	return r.send(ctx, conn, c, chosen, repairOrigin(c.Comparison), c.Rows.End)
}
