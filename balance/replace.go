package balance

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// A policy decides whether a slot's replacement goes on after its comparison. A manual repair has asked the operator
// before, and an automatic one refuses wherever it would have to ask.
type policy func(context.Context, *comparison) error

// replaced is the result of a slot's replacement.
type replaced struct {
	plan     Plan
	ownerSQL string // if this role may not record where the slot begins: the statement for the publication's owner
}

// replaceSlot creates a new slot, and first sends what that slot will not deliver.
func (r *Repair) replaceSlot(
	ctx context.Context, conn *pgx.Conn, s reconcile.Selection, o reconcile.Options, admit policy,
) (done replaced, err error) {
	database, err := r.DatabaseFor(ctx)
	if err != nil {
		return done, err
	}
	// slot.Replace calls this while the temporary slot and its snapshot exist.
	compareAndFill := func(ctx context.Context, b slot.Before) (f slot.Filled, err error) {
		o.Replacing = &b
		err = r.compare(ctx, conn, s, o, func(ctx context.Context, c *comparison) (err error) {
			if err := admit(ctx, c); err != nil {
				return err
			}
			done.plan, f, err = r.fill(ctx, conn, c, b)
			return err
		})
		return f, err
	}
	created, err := slot.Replace(ctx, database, r.Slot, r.Create, compareAndFill)
	done.ownerSQL = created.MarkSQL //nolint:staticcheck // Report.NoteSQL passes it on
	return done, err
}

// fill sends the missing events from before a new slot, and writes the comparison to the ledger. It returns the plan
// that it has carried out, and what to record with the new slot.
func (r *Repair) fill(
	ctx context.Context, conn *pgx.Conn, c *comparison, b slot.Before,
) (Plan, slot.Filled, error) {
	chosen, err := c.choose(ctx, conn, r.Where, r.Only)
	if err != nil {
		return Plan{}, slot.Filled{}, err
	}
	defer chosen.events.Close()
	if err := r.rememberUnsent(chosen, 0); err != nil {
		return Plan{}, slot.Filled{}, err
	}
	if err := c.recordLosses(ctx, conn); err != nil {
		return Plan{}, slot.Filled{}, err
	}
	// As a rule the comparison is written to the ledger before the sending. But that closes the ledger's holes, and
	// lists the unknown rows as such for good. So if rows that the lost slot's holes leave in doubt are to be sent, the
	// write follows the sending: the next repair must find them if this one is interrupted.
	inDoubt := c.doubts.Recent && c.doubts.AtHole > 0
	if !inDoubt {
		if err := c.preserveEvidence(ctx, conn); err != nil {
			return Plan{}, slot.Filled{}, err
		}
	}
	// The messages get positions just before the new slot's begin, so no relay searches the stream for them.
	err = r.send(ctx, conn, c, chosen, outbox.Origin{Slot: r.Slot.Slot, System: b.System}, b.Begin-1)
	if err == nil && inDoubt {
		err = c.preserveEvidence(ctx, conn)
	}
	filled := c.filledBy(chosen, r.unattended)
	filled.Stream = c.State.Stream
	return c.plan(chosen), filled, err
}

// preserveEvidence writes what the comparison has learned to the ledger. It precedes sending where it can, because
// sending can push the evidence about other rows out of the stream.
func (c *comparison) preserveEvidence(ctx context.Context, conn *pgx.Conn) error {
	if c.Selection.BeyondHorizon() {
		return c.WriteLedgerTail(ctx)
	}
	if _, err := c.WriteLedger(ctx); err != nil {
		return err
	}
	return c.parkReused(ctx, conn)
}

// filledBy returns what to record with the new slot once the chosen events are sent.
func (c *comparison) filledBy(chosen *outgoing, unattended bool) slot.Filled {
	r := c.report
	sentEarlier := chosen.counts[verdict.Earlier]
	sentOthers := uint64(chosen.events.Len()) - sentEarlier
	// open counts the missing and unknown events that stay unsent. With any of them, the new slot begins after a gap.
	open := r.Counts[Missing] + r.Count(Unknown) - sentOthers
	// The ledger keeps the rows that it lists as unknown, so they open no gap, which would stop the next automatic
	// repair.
	if unattended {
		open -= c.doubts.Noted
	}
	// A comparison beyond the horizon leaves out the rows that a sweep has verified, and so may not have seen unsent
	// rows from before relay's service. Left is therefore at least 1, which keeps what the slot's record says of them.
	if c.Selection.BeyondHorizon() {
		return slot.Filled{
			Left: max(1, r.Counts[Earlier]), Unsent: c.unsent, MayBeLost: r.MayBeLost, Incomplete: open > 0,
		}
	}
	return c.filled(r.Counts[Earlier]-sentEarlier, open)
}
