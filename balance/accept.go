package balance

import (
	"cmp"
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
)

// Accept abandons events for good: no repair sends them, and retention may delete their rows.
type Accept struct {
	Config
	// Only is a condition in SQL that selects among all undelivered events that are not pending. Empty: the unknown and
	// the earlier ones, and the intervals of [Report.MayBeLost] unless the slot is still gone.
	Only string
	// Agree decides whether so many events are abandoned. It is not asked if there is neither an event nor an interval.
	// It is asked again after [Config.GaveWay].
	Agree func(before *Report, events int) (bool, error)
}

// Run abandons events under the repair's lock. It compares tables and stream, asks Agree, and records the selected
// events and intervals as abandoned. If it has changed anything, it compares again and stores the result. It returns
// the report of the last comparison, and the number of events that it has abandoned.
func (a Accept) Run(ctx context.Context) (report *Report, accepted int, err error) {
	run := &acceptance{Accept: a, all: reconcile.Everything(a.Since)}
	err = a.exclusively(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		err := a.persist(ctx, conn, nil, func() error { return run.compareAndAccept(ctx, conn) })
		if err != nil || !run.changed {
			return err
		}
		return a.persist(ctx, conn, nil, func() error { return run.compareAndStore(ctx, conn) })
	})
	return run.report, run.events, err
}

// acceptance is one call of [Accept.Run].
type acceptance struct {
	Accept
	all reconcile.Selection

	report   *Report // of the last comparison
	events   int     // that were abandoned
	changed  bool    // events or intervals were abandoned
	errAgree error   // of the last call of Agree
}

// compareAndAccept makes one comparison, and abandons what the operator agrees to.
func (a *acceptance) compareAndAccept(ctx context.Context, conn *pgx.Conn) error {
	err := compare(ctx, conn, a.all, a.options(), func(ctx context.Context, c *comparison) (err error) {
		a.report = c.report
		a.events, a.changed, err = a.accept(ctx, conn, c)
		return err
	})
	// An error of Agree ends the run, even if the comparison has given way to a migration during the question. The
	// comparison would then report only the migration, and be repeated.
	return cmp.Or(a.errAgree, err)
}

// compareAndStore makes a comparison that finds and records what is left.
func (a *acceptance) compareAndStore(ctx context.Context, conn *pgx.Conn) error {
	options := a.options()
	options.NoLeader = true // read an idle slot at once, without waiting again for a standby to take it
	return compare(ctx, conn, a.all, options, func(ctx context.Context, c *comparison) error {
		a.report = c.report
		// Once this comparison is stored, no later one reports the rolled-back events.
		if err := c.LogRollbacks(ctx, servers.LogOf(a.Config.Config)); err != nil {
			return err
		}
		return c.storeResult(ctx, conn)
	})
}

// accept selects the events and the intervals, asks the operator, and records that they are abandoned.
func (a *acceptance) accept(ctx context.Context, conn *pgx.Conn, c *comparison) (events int, changed bool, err error) {
	if err := c.Rows.CheckCondition(ctx, a.Only); err != nil {
		return 0, false, err
	}
	rows := extsort.New(rowset.ByLocation, false)
	defer rows.Close()
	// An event that relay owes for certain is abandoned only if a condition selects it.
	wanted := func(row reconcile.Verdict) bool { return a.Only != "" || !owed(row) }
	add := func(row reconcile.Verdict, _ rowset.Order, _ *outbox.Event) { rows.Add(row.Row) }
	err = c.fetch(ctx, wanted, a.Only, add)
	// The intervals whose events may be lost are accepted, too, with two exceptions: a condition selects only rows, and
	// while there is no slot the last interval still grows.
	c.report.Acceptable = c.report.MayBeLost
	if a.Only != "" || c.SlotGone {
		c.report.Acceptable = nil
	}
	intervals := c.report.Acceptable
	if err != nil || rows.Len()+len(intervals) == 0 {
		return 0, false, err
	}
	agreed, err := a.Agree(c.report, rows.Len())
	a.errAgree = err
	if err != nil || !agreed {
		return 0, false, err
	}
	// Nothing can be taken back afterwards. If a migration has run during the question, the operator decides anew.
	if err := c.Rows.Release(ctx); err != nil {
		return 0, false, err
	}
	if err := c.Rows.Interrupted(); err != nil {
		return 0, false, err
	}
	if rows.Len() > 0 {
		if err := state.Ensure(ctx, conn, a.Slot.Publication); err != nil {
			return 0, false, err
		}
		if err := c.Accept(ctx, rows); err != nil {
			return 0, false, err
		}
	}
	if len(intervals) > 0 {
		err = c.acceptLosses(ctx, conn, intervals[len(intervals)-1].To)
	}
	return rows.Len(), true, err
}
