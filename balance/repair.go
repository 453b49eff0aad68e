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
	// Agree decides whether the plan is carried out. It is not asked if there is nothing to do. After [Config.GaveWay]
	// it is asked again only if the plan has grown by more than the new rows of a lost slot.
	Agree func(Plan) (bool, error)
	// Paused gets the reason when publishing pauses.
	Paused func(reason string)
	Log    *slog.Logger // also gets the progress, if Config.Progress is nil
	// TakeOver confirms that this database succeeds another one that has delivered to the stream beside it.
	TakeOver bool

	unattended bool // it sends for a [Heal], without an operator

	// These pass from one attempt to the next.
	consent    consent
	sending    sending
	planned    *reconcile.Planned // the events that are chosen and not sent yet; set by rememberUnsent
	unreviewed bool               // it has given way, and no comparison has looked for the planned events since
}

// Plan is what a repair is about to do.
type Plan struct {
	Report *Report
	Send   int  // events
	Late   int  // of them, those that were committed before the last stored event, and come behind it
	Slot   bool // the slot is gone or cannot deliver, and is replaced after the events
	// Exact means that the events keep the order of their commits. Otherwise some have no commit timestamp or were
	// rewritten, and the events of concurrent transactions or of savepoints can swap places; or nothing shows the order
	// of the rows of one statement, or of a transaction that PostgreSQL may have replayed; or some are Earlier.
	Exact bool
	// Single means that the stream takes no batches. Then events that the relay stores meanwhile can change places, and
	// those of the repair, too.
	Single bool
	// Window is the time for which the stream refuses the ids of messages that were removed. 0: none was removed.
	Window time.Duration

	Removed int  // of the events to send, those that the stream has had before
	Unknown int  // and those that it may have had
	Evicts  bool // the stream may discard older messages to make room
	// BeyondMaxAge counts those of Removed and Unknown that are older than the stream's max_age, or have no time. A
	// consumer may have pruned their ids, and then applies them a second time.
	BeyondMaxAge int

	// Earlier counts those of the events to send whose rows predate the slot. They go first, in the order of a polling
	// job: by created_at, then by a serial id, and then by their commits.
	Earlier int

	Sequenced bool // every event has a sequence, so each aggregate keeps its order even without Exact

	Estimated bool // Late goes by created_at, so it may be too high
	Undated   int  // events that have no time at all, and may or may not be late

	// AdvanceSQL is set if the sequence of the ids can issue those of rolled-back events again. The statement prevents
	// that.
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
		r.Progress = logProgress(r.Log, progressInterval(ctx))
	}
	if r.Log == nil {
		r.Log = slog.New(slog.DiscardHandler)
	}
	if r.Paused == nil {
		r.Paused = func(string) {}
	}
	r.planned = &reconcile.Planned{}
	defer r.closePlan()
	err = r.exclusively(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		report, done, err = r.run(ctx, conn)
		return err
	})
	stoppedLater := err != nil && r.sending.sent > 0 && !errors.As(err, new(*StoppedError))
	if stoppedLater { // in a comparison or at a question that follows the sending
		err = r.sending.stopped(err)
	}
	return report, done, err
}

// errLeaderBehind ends a further attempt in which events of the agreed plan may count as pending. A migration can leave
// the leader behind, and only its confirmation shows that it will never deliver them.
var errLeaderBehind = errors.New("the relay has yet to confirm the events that it has not delivered")

// manual is one call of Repair.Run.
type manual struct {
	*Repair
	conn     *pgx.Conn
	selected reconcile.Selection
	options  reconcile.Options

	report   *Report  // of the last comparison
	agreed   bool     // to a plan that is not a dry run
	slotGone bool     // when the last attempt compared
	made     replaced // by the slot's replacement; zero if there was none
}

// run is the repair under its lock. It creates relay_state if the role may, repairs, and compares again. The report is
// never nil. agreed means that a plan was agreed to outside a dry run, or that events were sent.
func (r *Repair) run(ctx context.Context, conn *pgx.Conn) (report *Report, agreed bool, err error) {
	if !r.DryRun {
		if err := state.Ensure(ctx, conn, r.Slot.Publication); err != nil && !errors.Is(err, state.ErrUnavailable) {
			return &Report{}, false, err
		}
	}
	m := &manual{
		Repair: r, conn: conn, selected: reconcile.Everything(r.Since), options: r.options(), report: &Report{},
	}
	// A table under row-level security is left out instead of failing the repair, so the slot can still be recreated.
	m.options.SkipHidden = true
	err = m.repairAndVerify(ctx)
	return m.finalReport(), m.agreed || r.sending.sent > 0, err
}

// repairAndVerify makes attempts until one is not interrupted. If that has carried a plan out, it compares again.
func (m *manual) repairAndVerify(ctx context.Context) error {
	if err := m.persist(ctx, m.conn, m.awaitStream, func() error { return m.attempt(ctx) }); err != nil {
		return err
	}
	if !m.agreed {
		return nil
	}
	return m.persist(ctx, m.conn, m.awaitStream, func() error { return m.compareAgain(ctx) })
}

// attempt compares, asks, and sends. Beside a living slot, one comparison serves all three. If the slot is gone, the
// first comparison only yields the plan, and the replacement compares again in the new slot's snapshot.
func (m *manual) attempt(ctx context.Context) error {
	err := m.compare(ctx, m.conn, m.selected, m.options, func(ctx context.Context, c *comparison) error {
		agreed, err := m.planAndSend(ctx, m.conn, c)
		m.agreed = agreed && !m.DryRun // a dry run shows its plan, and carries nothing out
		m.report = c.report
		m.slotGone = c.SlotGone
		// The later comparisons are told whether no relay had served the tables, and which rollback has been logged.
		m.options.Prior = reconcile.Prior{NeverServed: c.NeverServed, RolledBack: c.RolledBack}
		return err
	})
	// An error of Agree ends the repair, even if the comparison has given way to a migration during the question.
	if m.consent.refusal != nil {
		return m.consent.refusal
	}
	if errors.Is(err, errLeaderBehind) {
		// Events of the agreed plan look pending until the leader has caught up. An uninterrupted repair would have
		// sent them, whatever the leader does, so this one waits and tries again.
		m.Log.Info("waiting for the relay without a limit", "reason", err)
		m.options.Wait = reconcile.Forever
		return m.attempt(ctx)
	}
	if err != nil || !m.agreed || !m.slotGone {
		return err
	}
	m.made, err = m.replaceSlot(ctx, m.conn, m.selected, m.options, func(ctx context.Context, c *comparison) error {
		return noteManual(ctx, m.conn, c)
	})
	return err
}

// compareAgain records the result of the repair.
func (m *manual) compareAgain(ctx context.Context) error {
	m.options.Wait = m.Wait
	m.options.NoLeader = m.slotGone
	m.options.Prior.NeverServed = false
	return m.compare(ctx, m.conn, m.selected, m.options, func(ctx context.Context, c *comparison) error {
		m.report = c.report
		return c.storeResult(ctx, m.conn)
	})
}

// finalReport adds to the last comparison what only the repair knows.
func (m *manual) finalReport() *Report {
	report := m.report
	m.complete(report)
	report.NoteSQL = cmp.Or(report.NoteSQL, m.made.ownerSQL)
	// A role that may not write the slot's record has not stored the intervals that may be lost. The last comparison
	// could not read them from there, so they come from the comparison of the replacement.
	if m.made.ownerSQL != "" && m.made.plan.Report != nil {
		report.MayBeLost = slot.Losses{Intervals: report.MayBeLost}.With(m.made.plan.Report.MayBeLost...).Intervals
	}
	return report
}

// planAndSend chooses the events to send, applies the refusals, and asks the operator about the plan. Beside a living
// slot it then sends the events. If the slot is gone, it leaves the sending to the slot's replacement. With nothing to
// do, it only stores the comparison's result.
func (r *Repair) planAndSend(ctx context.Context, conn *pgx.Conn, c *comparison) (agreed bool, err error) {
	j, err := loadJournal(ctx, conn, r.Slot.Slot, c.State.State)
	if unlessUnavailable(err) != nil {
		return false, err
	}
	j.recallDoubts(c)
	chosen, err := c.choose(ctx, conn, r.Where, r.Only)
	if err != nil {
		return false, err
	}
	defer chosen.events.Close()
	plan, err := r.checkedPlan(ctx, conn, c, chosen, j.hasSent())
	if err != nil {
		return false, err
	}
	// An attempt after a migration can find fewer events than are left of the agreed plan. If the slot has not caught
	// up, the others may only look pending, so the caller must wait for it.
	planHasShrunk := plan.Send < r.consent.rest(r.sending.sent)
	if c.report.Undecided && planHasShrunk {
		return false, errLeaderBehind
	}
	// If the operator has agreed in an earlier attempt, that attempt may have sent everything. The repair then goes on
	// with an empty plan, so that it ends as it would have without the interruption.
	nothingToDo := !c.SlotGone && plan.Send == 0
	if nothingToDo && r.consent.agreed == nil {
		return false, r.endWithoutSending(ctx, conn, c)
	}
	agreed, err = r.consent.ask(plan, r.sending.sent, r.Agree)
	if err != nil || !agreed || r.DryRun {
		return agreed, err
	}
	return true, r.carryOut(ctx, conn, c, chosen)
}

// checkedPlan returns the plan for the chosen events, unless a refusal applies or a slot that is gone cannot be
// replaced. On the way it logs the rolled-back events. hasSent means that an earlier repair from this server may have
// stored events.
func (r *Repair) checkedPlan(
	ctx context.Context, conn *pgx.Conn, c *comparison, chosen *outgoing, hasSent bool,
) (Plan, error) {
	if err := r.checkPredecessor(ctx, c); err != nil {
		return Plan{}, err
	}
	plan := c.plan(chosen)
	if err := r.checkHistory(ctx, conn, c, hasSent, &plan); err != nil {
		return Plan{}, err
	}
	if err := c.LogRollbacks(ctx, r.Log); err != nil {
		return Plan{}, err
	}
	if c.SlotGone {
		if err := c.replaceable(ctx, conn); err != nil {
			return Plan{}, err
		}
	}
	return plan, nil
}

// carryOut remembers the chosen events, and sends them beside a living slot. If the slot is gone, its replacement sends
// them.
func (r *Repair) carryOut(ctx context.Context, conn *pgx.Conn, c *comparison, chosen *outgoing) error {
	if err := r.rememberUnsent(chosen, 0); err != nil {
		return err
	}
	if c.SlotGone {
		return nil
	}
	// Sending can destroy the evidence of lost and of delivered events, so both are stored first.
	if err := c.recordLosses(ctx, conn); err != nil {
		return err
	}
	err := c.preserveEvidence(ctx, conn)
	if streamChanged(err) { // the publisher would have found that next, so the repair ends in the same way
		r.sending.add(c.plan(chosen), 0, 0)
		return r.sending.stopped(err)
	}
	if err != nil {
		return err
	}
	return r.send(ctx, conn, c, chosen, repairOrigin(c.Comparison), c.Rows.End)
}

// streamChanged reports whether a comparison has failed because the stream no longer has the messages that it scanned.
func streamChanged(err error) bool {
	failure, ok := errors.AsType[*finding.Error](err)
	return ok && failure.Code == finding.StreamRegressed
}

// endWithoutSending ends a repair that has nothing to send, and stores the comparison's result unless it is a dry run.
// It fails if missing events may have been overlooked: the slot has not caught up, or row security hides a table.
func (r *Repair) endWithoutSending(ctx context.Context, conn *pgx.Conn, c *comparison) error {
	if !r.DryRun {
		if err := c.storeResult(ctx, conn); err != nil {
			return err
		}
	}
	if c.report.Undecided {
		return ErrPending
	}
	return rowset.Hidden(c.Skipped)
}

// checkHistory refuses the repair if another primary has delivered to the stream, unless TakeOver is set. That keeps a
// clone from sending its events into the original's stream. If the ids of rolled-back events can be issued again, it
// adds the statements against that to the plan. hasSent means that an earlier repair from this server may have stored
// events.
func (r *Repair) checkHistory(ctx context.Context, conn *pgx.Conn, c *comparison, hasSent bool, plan *Plan) error {
	watch := 3 * time.Second // for which the stream may be watched for the events of a second primary
	if r.TakeOver {
		watch = 0
	}
	f, _, err := c.refusalFacts(ctx, conn, hasSent, watch)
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
	findings := append(c.State.JudgeRole(), c.State.JudgeRights(c.Slot)...)
	return diagnosis.Failed(findings, finding.RoleReplication, finding.RoleCannotPublish)
}
