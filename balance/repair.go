package balance

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/slot"
)

// Repair configures a repair.
type Repair struct {
	Config
	// Where is a condition in SQL. The repair also sends the earlier and the unknown events that meet it. Empty: none.
	Where string
	// Only is a condition in SQL that every event must meet to be sent. Empty: none.
	Only   string
	DryRun bool               // change nothing
	Create slot.CreateOptions // for a slot that has to be made
	// Agree decides whether the plan is carried out. It is not asked if there is nothing to do.
	Agree func(Plan) (bool, error)
	// Paused gets the reason when publishing pauses.
	Paused func(reason string)
	Log    *slog.Logger // also gets the progress, if Config.Progress is nil
	// TakeOver confirms that this database succeeds another one that has delivered to the stream beside it.
	TakeOver bool

	unattended     bool
	sent, repeated uint64 // events, so far: see Report
}

// Plan is what a repair is about to do.
type Plan struct {
	Report *Report
	Send   int  // events
	Late   int  // of them, those that were committed before the last stored event, and come behind it
	Slot   bool // the slot is gone, and is made again behind the events
	// Exact means that the events keep the order of their commits. Otherwise some have no commit timestamp or were rewritten,
	// and the events of concurrent transactions or of savepoints can swap places; or nothing shows the order of the rows of one
	// statement; or some are Earlier.
	Exact bool
	// Single means that the stream takes no batches. Then events that the relay stores meanwhile can change places, and
	// those of the repair, too.
	Single bool
	// Window is the time for which the stream refuses the ids of messages that were removed. 0: none was removed.
	Window time.Duration

	Removed int  // of the events to send, those that the stream has had before
	Unknown int  // and those that it may have had
	Evicts  bool // the stream may discard older messages to make room

	// Earlier counts those of the events to send whose rows predate the slot. They go first, in the order of a polling job: by
	// created_at, then by a serial id, and then by their commits.
	Earlier int

	Sequenced bool // every event has a sequence, so each aggregate keeps its order even without Exact

	Estimated bool // Late goes by created_at, so it may be too high
	Undated   int  // events that have no time at all, and may or may not be late

	// AdvanceSQL is set if the sequence of the ids can issue those of rolled-back events again. The statement prevents that.
	AdvanceSQL string
	// RenumberSQL follows it, and inserts the rows that have got such an id by then again, with new ids.
	RenumberSQL string
}

// Errors of a repair.
var (
	ErrBusy    = errors.New("another repair of this slot is running")
	ErrPending = errors.New("the relay has not stored all pending events, so nothing tells which events are missing")
	ErrRefused = errors.New("a repair could do harm")
)

// Run compares table and stream, sends what is missing, and compares again. It returns the last comparison, and reports
// whether it has changed anything.
//
// If the process dies, the stream has a part of the events, in their order. The next repair sends the rest.
func (r Repair) Run(ctx context.Context) (report *Report, done bool, err error) {
	if r.Progress == nil {
		r.Progress = logProgress(r.Log, logProgressEvery)
	}
	err = r.exclusively(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		report, done, err = r.run(ctx, conn)
		return err
	})
	return report, done, err
}

func (r *Repair) run(ctx context.Context, conn *pgx.Conn) (report *Report, agreed bool, err error) {
	if !r.DryRun {
		if err := state.Ensure(ctx, conn, r.Slot.Publication); err != nil && !errors.Is(err, state.ErrUnavailable) {
			return &Report{}, false, err
		}
	}
	selected, o, slotGone, report := reconcile.Everything(r.Since), r.options(), false, &Report{}
	o.SkipHidden = true // the slot can be recreated all the same
	err = compare(ctx, conn, selected, o, func(ctx context.Context, c *comparison) (err error) {
		agreed, err = r.decide(ctx, conn, c)
		report, slotGone, o.Prior = c.report, c.SlotGone, reconcile.Prior{NeverServed: c.NeverServed, RolledBack: c.RolledBack}
		return err
	})
	var made replaced
	agreed = agreed && !r.DryRun // a dry run shows its plan, and carries nothing out
	if err == nil && agreed && slotGone {
		made, err = r.replaceSlot(ctx, conn, selected, o, func(ctx context.Context, c *comparison) error { return noteManual(ctx, conn, c) })
	}
	if err == nil && agreed {
		o.NoLeader, o.Prior.NeverServed = slotGone, false
		err = compare(ctx, conn, selected, o, func(ctx context.Context, c *comparison) error {
			report = c.report
			return c.record(ctx, conn)
		})
	}
	report.Sent, report.Repeated, report.NoteSQL = r.sent, r.repeated, cmp.Or(report.NoteSQL, made.ownerSQL)
	if made.ownerSQL != "" && made.plan.Report != nil { // the last comparison could not read them from the slot's record
		report.MayBeLost = slot.Losses{Intervals: report.MayBeLost}.With(made.plan.Report.MayBeLost...).Intervals
	}
	return report, agreed, err
}

// decide asks about the plan. Beside a living slot it also carries it out.
func (r *Repair) decide(ctx context.Context, conn *pgx.Conn, c *comparison) (agreed bool, err error) {
	chosen, err := c.choose(ctx, conn, r.Where, r.Only)
	if err != nil {
		return false, err
	}
	defer chosen.events.Close()
	if err := r.checkPredecessor(ctx, c); err != nil {
		return false, err
	}
	plan := c.plan(chosen)
	if err := r.checkHistory(ctx, conn, c, &plan); err != nil {
		return false, err
	}
	switch err = c.LogRollbacks(ctx, r.Log); {
	case err != nil:
		return false, err
	case c.SlotGone:
		if err := c.replaceable(ctx, conn); err != nil {
			return false, err
		}
	case chosen.events.Len() == 0:
		if !r.DryRun {
			err = c.record(ctx, conn)
		}
		if c.report.Undecided {
			err = cmp.Or(err, ErrPending)
		}
		return false, cmp.Or(err, rowset.Hidden(c.Skipped))
	}
	agreed, err = r.Agree(plan)
	sendsNow := agreed && !r.DryRun && !c.SlotGone // without a slot, its replacement sends
	if err != nil || !sendsNow {
		return agreed, err
	}
	if err = c.recordLosses(ctx, conn); err == nil {
		err = c.recordEvidence(ctx, conn)
	}
	if err != nil {
		return true, err
	}
	return true, r.send(ctx, conn, c, chosen, repairOrigin(c.Comparison), c.Rows.End)
}

// checkHistory keeps a clone from sending its events into the original's stream, and adds the advice on ids to the plan.
func (r *Repair) checkHistory(ctx context.Context, conn *pgx.Conn, c *comparison, plan *Plan) error {
	watch := 3 * time.Second
	if r.TakeOver {
		watch = 0
	}
	j, err := loadJournal(ctx, conn, r.Slot.Slot, c.State.State)
	if err != nil && !errors.Is(err, state.ErrUnavailable) {
		return err
	}
	f, _, err := c.history(ctx, conn, j.hasSent(), watch)
	if err != nil {
		return err
	}
	plan.AdvanceSQL = f.AdvanceSQL
	if f.AdvanceSQL != "" {
		plan.RenumberSQL = f.RenumberSQL
	}
	return refuse(healing.Facts{Concurrent: f.Concurrent && !r.TakeOver})
}

// replaceable returns an error if this role cannot make what is missing, or if its names are wrong.
func (c *comparison) replaceable(ctx context.Context, conn *pgx.Conn) error {
	if err := c.State.JudgeNames(ctx, conn, c.Slot); err != nil {
		return err
	}
	return diagnosis.Failed(append(c.State.JudgeRole(), c.State.JudgeRights(c.Slot)...), finding.RoleReplication, finding.RoleCannotPublish)
}
