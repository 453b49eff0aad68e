package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
)

// mostUnsent is more ids than can be parked.
const mostUnsent = 20_000

func kindOf(k verdict.Kind) Kind {
	return [verdict.Kinds]Kind{
		verdict.Unknown: Unknown, verdict.Stored: Stored, verdict.Expired: Expired, verdict.Accepted: Accepted,
		verdict.Presumed: Presumed, verdict.Pending: Pending, verdict.Missing: Missing, verdict.Removed: Missing,
		verdict.Reused: IDReused, verdict.Earlier: Earlier,
	}[k]
}

// owed reports whether relay owes the event for certain. Such a row is read whole, since it may be unstorable.
func owed(a reconcile.Verdict) bool {
	return a.Kind == verdict.Missing || a.Kind == verdict.Removed || a.Kind == verdict.Reused
}

// reportRows puts the verdicts on all rows into the report: their counts, examples, and what could not be compared. On
// the way it collects in c what a repair needs, above all c.absent, the rows that are neither settled nor pending.
func (c *comparison) reportRows(ctx context.Context) error {
	r := c.report
	var examples []reconcile.Verdict
	err := c.Each(ctx, func(v reconcile.Verdict) {
		c.noteForRepair(v)
		if owed(v) { // reportOwed counts it, once its content shows whether it is unstorable
			c.atStake.Add(v.Row)
			return
		}
		count := r.count(kindOf(v.Kind))
		if count <= mostExamples && v.Kind != verdict.Stored {
			examples = append(examples, v)
		}
	})
	if err != nil {
		return err
	}
	// Entries of the ledger outlive their rows (I11). So a row that is still there has lost no evidence since the
	// snapshot, and does not merely seem undelivered. The owed rows are checked when they are fetched.
	err = c.absent.Batches(rowset.FetchRows, func(batch []reconcile.Verdict) error {
		return c.Rows.CheckUnchanged(ctx, rowsOf(slices.DeleteFunc(batch, owed)))
	})
	if err != nil {
		return err
	}
	c.reportLimits()
	if err := c.reportExamples(ctx, examples); err != nil {
		return err
	}
	err = c.fetch(ctx, owed, "", c.reportOwed)
	r.RenumberSQL = c.renumberSQL()
	return err
}

// noteForRepair collects in c what a repair needs to know about a row.
func (c *comparison) noteForRepair(v reconcile.Verdict) {
	c.writers.add(v)
	c.doubts.Add(v.Rule, v.RandomID(), v.BeforeFork)
	if v.Parked && !v.Shared {
		c.parkedAlone[v.Key] = true
	}
	if !v.Kind.Settled() && v.Kind != verdict.Pending {
		c.absent.Add(v)
	}
	if v.Created != 0 && (c.oldest == 0 || v.Created < c.oldest) { // a time of 0 is not known
		c.oldest = v.Created
	}
}

// reportLimits puts into the report what the comparison cannot tell: the fate of pending rows while the slot is behind,
// the tables that it has skipped, and what only a readable stream would show.
func (c *comparison) reportLimits() {
	r := c.report
	r.Undecided = c.Late && r.Counts[Pending] > 0
	for _, s := range c.Skipped {
		r.Untold = append(r.Untold, s.Text)
		if s.Rows {
			r.Uncompared = append(r.Uncompared, s.Fix)
		}
	}
	if c.Unreadable != nil {
		r.Untold = append(r.Untold, "whether single messages were deleted, since only receipts were compared: "+c.Unreadable.Error())
	}
}

// reportExamples reads the rows of the examples, and adds them to the report. A row that has changed since the snapshot
// is an error only if the report names all events of its kind. Where the examples are just a sample, that error is
// ignored: beside retention, some of many expired rows are always gone.
func (c *comparison) reportExamples(ctx context.Context, examples []reconcile.Verdict) error {
	var complete, sample []reconcile.Verdict
	for _, v := range examples {
		if c.report.Count(kindOf(v.Kind)) > mostExamples {
			sample = append(sample, v)
		} else {
			complete = append(complete, v)
		}
	}
	add := func(a reconcile.Verdict, _ rowset.Order, ev *outbox.Event) {
		c.report.example(kindOf(a.Kind), Example{ID: ev.ID, Subject: ev.Subject, Reason: c.reason(a)})
	}
	if err := c.fetchAll(ctx, sample, "", add); err != nil && !errors.Is(err, rowset.ErrChanged) {
		return err
	}
	return c.fetchAll(ctx, complete, "", add)
}

// reportOwed counts a row whose event relay owes: as missing, as one with a reused id, or as unstorable. No repair
// sends the last two kinds, so it lists their ids in c.unsent, to be parked. The first unstorable row gives the report
// its MendSQL.
func (c *comparison) reportOwed(a reconcile.Verdict, _ rowset.Order, ev *outbox.Event) {
	r := c.report
	kind := kindOf(a.Kind)
	reason := ""
	accounted := c.Unaccounted(ledger.Range{First: a.Sequence(), Last: a.Sequence()}).Empty()
	c.ids.add(a, ev.ID, accounted)
	if poison, is := errors.AsType[*outbox.PoisonError](c.rules.Judge(ev)); is {
		kind = Unstorable
		reason = poison.Reason
		if t := c.Rows.Tables[a.Source]; r.MendSQL == "" {
			r.MendSQL = t.CorrectSQL(t.Catalog, poison)
		}
	}
	switch {
	case kind == Missing && a.Kind == verdict.Removed:
		r.Removed++
	case kind != Missing && len(c.unsent) < mostUnsent:
		c.unsent = append(c.unsent, ev.ID)
		if a.Kind == verdict.Reused {
			c.reused = append(c.reused, ev.ID)
		}
	}
	count := r.count(kind)
	if count <= mostExamples {
		r.example(kind, Example{ID: ev.ID, Subject: ev.Subject, Reason: cmp.Or(reason, c.reason(a))})
	}
}

// reason says why the stream lacks an event.
func (c *comparison) reason(a reconcile.Verdict) string {
	switch a.Kind {
	case verdict.Pending:
		return "PostgreSQL has not been told that it is stored"
	case verdict.Expired:
		return fmt.Sprintf("it was stored at sequence %d", a.Sequence())
	case verdict.Removed:
		return fmt.Sprintf("it was stored at sequence %d, and then purged, deleted or lost", a.Sequence())
	case verdict.Reused:
		return fmt.Sprintf("the stream has another event with this id at sequence %d", a.Sequence())
	case verdict.Earlier:
		return "its row existed before relay served the table"
	case verdict.Accepted:
		return "the operator has abandoned it"
	case verdict.Presumed:
		return "the slot passed it while no leader wrote receipts"
	case verdict.Unknown:
		return c.Doubt(a.Rule)
	default:
	}
	reason := "the slot has passed it, and nothing records that it was stored"
	switch {
	case a.Parked:
		reason = "relay has left it out, because it could not be stored"
	case c.SlotGone && c.State.Slot != nil:
		reason = fmt.Sprintf("slot %q has not delivered it, and no longer can", c.Slot.Slot)
	case c.SlotGone:
		reason = fmt.Sprintf("slot %q is gone, and had not delivered it", c.Slot.Slot)
	}
	if a.Created != 0 {
		reason += "; created at " + time.UnixMicro(a.Created).UTC().Format(time.RFC3339)
	}
	return reason
}
