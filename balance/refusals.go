package balance

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// This file collects the facts for package healing, which has the rules.

// refuse returns an error if a rule applies.
func refuse(f healing.Facts) error {
	if r := healing.Judge(f); r.Rule != "" {
		return &finding.Error{Code: finding.RepairRefused, Err: ErrRefused, Text: r.Text, Fix: r.Fix}
	}
	return nil
}

// asRefusal turns the errors that no retry removes into refusals.
func asRefusal(err error) error {
	if err == nil {
		return nil
	}
	f := finding.Of("", err)
	switch {
	case errors.Is(err, slot.ErrFailoverVersion): // doctor does not judge the stored --failover
		return refuse(healing.Facts{Lacks: f.Text, LacksFix: cmp.Or(f.Fix, slot.Explain(err).Fix)})
	case errors.Is(err, state.ErrUnavailable),
		errors.Is(err, stream.ErrNoPermission),
		rowset.Unprivileged(err),
		f.Code == finding.SlotsExhausted,
		f.Code == finding.TableMissing,
		f.Code == finding.RoleCannotPublish:
		return refuse(healing.Facts{Lacks: f.Text, LacksFix: cmp.Or(f.Fix, "relay doctor")})
	}
	return err
}

// refusalFacts returns the facts about the events that the stream has had, and this database has not: whether they were
// rolled back or come from a second primary, and whether their ids can be issued again. repairing means that an earlier
// repair from this server may have stored events. watch is how long the stream may be watched for a second primary.
func (c *comparison) refusalFacts(
	ctx context.Context, conn *pgx.Conn, repairing bool, watch time.Duration,
) (healing.Facts, reconcile.History, error) {
	h, err := c.History(ctx, reconcile.Inquiry{
		Doubts: c.doubts, Reissued: c.ids.reissued, ReissuedIn: c.ids.reissuedIn, Repairing: repairing, Watch: watch,
	})
	if err != nil {
		return healing.Facts{}, h, err
	}
	ids, err := c.reissue(ctx, conn, h)
	return healing.Facts{
		Concurrent: h.SecondPrimary, RolledBack: h.RolledBack, Restored: h.Restored, Lag: h.Lag,
		Reissue: ids.possible, AdvanceSQL: ids.advanceSQL, RenumberSQL: cmp.Or(ids.renumberSQL, c.report.RenumberSQL),
	}, h, err
}

// parkedAlready reports whether all events that can never be stored were skipped before.
func (c *comparison) parkedAlready() bool {
	if c.State.Publication == nil {
		return false
	}
	parked := c.State.Publication.Mark().Parked
	return !slices.ContainsFunc(c.unsent, func(id string) bool { return !slices.Contains(parked, id) })
}

// checkAll applies the refusals that need no comparison, and then those that need one.
func (h *healer) checkAll(ctx context.Context, c *comparison) error {
	if err := h.checkStanding(ctx); err != nil {
		return err
	}
	_, err := h.checkHistory(ctx, c)
	return err
}

// checkStanding applies the refusals that need no comparison.
func (h *healer) checkStanding(ctx context.Context) error {
	f := healing.Standing(h.state, h.Slot)
	f.Repairs = len(h.journal.Healed)
	if err := refuse(f); err != nil {
		return err
	}
	secondPrimary, err := h.findSecondPrimary(ctx)
	if err != nil {
		return err
	}
	f.SecondPrimary = secondPrimary
	return refuse(f)
}

// checkHistory applies the refusals that need the comparison, and returns the database's history. It also lets the
// comparison send the rows in doubt that an interrupted repair was sending.
func (h *healer) checkHistory(ctx context.Context, c *comparison) (reconcile.History, error) {
	f, past, err := c.refusalFacts(ctx, h.conn, h.journal.hasSent(), time.Second)
	if err != nil {
		return past, err
	}
	f.Removed = c.report.Removed
	// A slot that still exists goes on delivering after a refusal. So the statement that renumbers rows must not cover
	// a range of ids, which can include rows that the slot will deliver, but only the rows whose ids were found reused.
	if !h.gone(h.state) {
		f.RenumberSQL = c.report.RenumberSQL
	}
	if !c.parkedAlready() {
		f.Reused = c.report.Counts[IDReused]
		if !h.Park {
			f.Poison = c.report.Counts[Unstorable]
		}
	}
	// An interrupted repair has passed these rules before it began to send. It may then have stored events without
	// writing their receipts. The holes that this leaves in the ledger look like rolled-back events, but are none, so
	// the rule on reissued ids is not applied again.
	if h.journal.Sending {
		f.Reissue = false
	}
	h.journal.recallDoubts(c)
	return past, refuse(f)
}
