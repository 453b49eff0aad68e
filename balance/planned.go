package balance

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
)

// rememberUnsent puts the chosen events into r.planned, in place of the earlier ones, so that the next comparison can
// report those whose rows have vanished. It leaves out the first done events, which are dealt with.
//
// An event of the earlier plan that is not chosen again can be forgotten, because the review has just found its row.
// Either the comparison has selected that row and has a verdict on it, or the sweep will compare it.
func (r *Repair) rememberUnsent(chosen *outgoing, done uint64) error {
	return r.planned.Set(func(add func(rowset.Row)) error {
		events := chosen.events.Sorted()
		for i := uint64(0); events.Peek() != nil; i++ {
			e := events.Pop()
			if i >= done {
				add(e.row)
			}
		}
		return events.Err()
	})
}

// compare makes a comparison for a repair. Before it calls do, it reviews the events that the repair has planned and
// not sent, and logs those whose rows have vanished: at once, because the repair may yet fail. It sets r.unreviewed if
// the comparison gives way to a migration, which may remove further rows.
func (r *Repair) compare(
	ctx context.Context, conn *pgx.Conn, s reconcile.Selection, o reconcile.Options,
	do func(context.Context, *comparison) error,
) error {
	o.Planned = r.planned
	err := compare(ctx, conn, s, o, func(ctx context.Context, c *comparison) error {
		vanished, err := r.planned.Review(ctx, c.Comparison)
		if err != nil {
			return err
		}
		// The plan is reviewed now, unless this snapshot gives way, too. The error cannot always show that: if the
		// caller stops the repair afterwards, it tells only of the stop. So the snapshot itself is asked.
		defer func() { r.unreviewed = c.Rows.Interrupted() != nil }()
		if vanished.Events > 0 {
			r.Log.Error("events have vanished", "code", finding.EventsVanished, "events", vanished.Events,
				"reason", "their rows left the outbox before the repair could send them", "event_ids", vanished.IDs,
				"fix", "restore the rows and repair again, or recover the events from the application's own data")
		}
		c.planRewritten = r.planned.Rewritten
		return do(ctx, c)
	})
	r.unreviewed = r.unreviewed || rowset.GaveWay(err) // it may have given way before the review
	return err
}

// closePlan ends a plan that no later call takes over. It warns if a migration may have removed its rows unseen.
func (r *Repair) closePlan() {
	if r.unreviewed {
		r.planned.Abandon(r.Log, "the repair gave way to another statement, and ended before it had compared again")
	}
	r.planned.Close()
}

// checkOrder warns once if the repair has announced the order of the commits, and is about to send without it.
func (r *Repair) checkOrder(plan Plan) {
	if !r.consent.toOrder || plan.Exact || r.sending.orderLost {
		return
	}
	r.sending.orderLost = true
	r.Log.Warn("the repair can no longer keep the order of the commits", "code", finding.RepairOrderLost,
		"events", plan.Send, "reason", "rows were rewritten, updated or added since the plan was shown")
}

// complete adds to the last comparison's report what all attempts have done.
func (r *Repair) complete(report *Report) {
	report.Sent = r.sending.sent
	report.Repeated = r.sending.repeated
	report.OrderLost = r.sending.orderLost
	report.Vanished = r.planned.Vanished.Events
	report.VanishedIDs = r.planned.Vanished.IDs
}
