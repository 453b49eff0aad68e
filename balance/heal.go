package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/audit"
	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// Heal is the repair that a relay runs unattended before it takes its slot. It compares only the rows that the audit
// has not verified, or in a large table the recent ones, and returns [ErrRefused] wherever [Repair] would need an
// operator's judgement.
type Heal struct {
	Config
	Create    slot.CreateOptions
	Park      bool          // unstorable events may be parked
	Retention time.Duration // after which the relay deletes delivered rows; 0: never
	Timeout   time.Duration // after which a silent server or a silent relay counts as dead
	// Sweeps means that the relay audits and sweeps, so the older rows of a large table may be compared after delivery
	// has resumed.
	Sweeps bool
	Log    *slog.Logger
	// Planned carries the plan of a Run that has failed to the next one. May be nil.
	Planned *Planned
}

// Planned remembers the events that a failed [Heal.Run] has not sent, so that the next one can report those whose rows
// are gone by then. The zero value is empty. It serves one Run at a time, and must be closed.
type Planned struct{ events reconcile.Planned }

// Close forgets the events.
func (p *Planned) Close() { p.events.Close() }

// healer is one call of Heal.Run.
type healer struct {
	Heal
	conn       *pgx.Conn
	sender     Repair // counts the events of all attempts
	rolledBack uint64 // events: only the first attempt may be able to name them

	// Of the present attempt.
	state   servers.Observation
	journal journal
	way     *reconcile.PathFacts // nil until a comparison needs it
}

// Run replaces a slot that is missing, invalidated or stale, or that somebody has recreated past undelivered events.
// seen is the relay's last inspection, with the stream's facts. Run returns what it has carried out, nil if the slot
// stays.
func (h Heal) Run(ctx context.Context, seen slot.State) (done *Plan, err error) {
	if h.Planned == nil {
		h.Planned = &Planned{}
		defer h.Planned.Close()
	}
	// A failed repair's plan is void once another process has replaced the slot, or a failover may have undone rows.
	begin, _ := seen.Begin(h.Slot)
	h.Planned.events.KeepWithin(fmt.Sprint(seen.Timeline, " ", begin.Start, " ", begin.LSN), h.Log)
	done, err = h.runIfDue(ctx, seen)
	if err == nil { // a repair that has sent everything leaves nothing to warn of
		h.Planned.events.Abandon(h.Log, "the slot no longer needs the repair that had planned them")
	}
	return done, err
}

func (h Heal) runIfDue(ctx context.Context, seen slot.State) (done *Plan, err error) {
	last := servers.Observation{State: seen}
	if due, err := h.due(ctx, last); !due || err != nil {
		return nil, err
	}
	var served []outbox.Table // a pattern must not make further tables join
	for one := range seen.Each(h.Slot) {
		served = append(served, one.Table)
	}
	h.Slot.Tables = served
	err = h.leased(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		one := &healer{Heal: h, conn: conn, state: last}
		one.sender = Repair{
			Config: h.Config, Create: h.Create, Log: h.Log, Paused: h.paused, unattended: true,
			planned: &h.Planned.events,
		}
		h.Starved = func(reason string) {
			failure := reconcile.RepairStarved(ctx, conn, h.Slot, reason)
			h.Log.Warn("the slot is not repaired, trying again", finding.Attrs(failure)...)
		}
		return h.persist(ctx, conn, one.sender.awaitStream, func() (err error) {
			done, err = one.attempt(ctx)
			return err
		})
	})
	return done, err
}

// attempt inspects the slot, and repairs it unless a relay has taken it. It records a failure for status.
func (h *healer) attempt(ctx context.Context) (done *Plan, err error) {
	h.state, err = h.state.Reinspect(ctx, h.conn, h.Slot)
	if err != nil {
		return nil, err
	}
	if taken := h.state.Slot != nil && h.state.Slot.Active; taken || h.state.InRecovery {
		return nil, nil
	}
	done, err = h.run(ctx)
	err = asRefusal(err)
	refused := errors.Is(err, ErrRefused)
	switch {
	case refused && !h.gone(h.state): // the audit reports what such a slot has skipped
		h.Log.Warn("the slot may have been recreated, and is read as it is", finding.Attrs(err)...)
		return done, nil
	case err == nil, refused, rowset.GaveWay(err), ctx.Err() != nil:
		return done, err
	}
	return done, reconcile.RepairFailed(ctx, h.conn, h.Slot, err)
}

// gone reports whether the slot is missing, invalidated or stale, so that it must be replaced in any case.
func (h Heal) gone(s servers.Observation) bool {
	return s.Slot == nil || s.Slot.Lost() || s.Stale(h.Slot)
}

// fresh reports whether the slot stands where relay created it.
func (h Heal) fresh(s servers.Observation) bool {
	begin, _ := s.Begin(h.Slot)
	return s.Slot.ConfirmedFlushLSN != nil && slot.JSONLSN(*s.Slot.ConfirmedFlushLSN) == begin.Start
}

// suspect reports whether a slot that exists may be a new one. It is normal for a failover slot to move unread, on its
// standby.
func (h Heal) suspect(s servers.Observation) bool {
	failover := s.Slot.Failover != nil && *s.Slot.Failover
	movedUnexpectedly := s.MovedUnread(h.Slot) && !failover
	return s.Recreated(h.Slot) || movedUnexpectedly
}

// due reports whether the slot must be examined: it is gone or suspect, or the journal shows that an earlier
// examination or replacement has not ended.
func (h Heal) due(ctx context.Context, s servers.Observation) (due bool, err error) {
	if h.gone(s) || h.suspect(s) {
		return true, nil
	}
	ctx, cancel := context.WithTimeout(ctx, h.Timeout)
	defer cancel()
	err = h.WithPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		r, err := journalSection().Load(ctx, conn, h.Slot.Slot)
		due = r.Value.Open
		if errors.Is(err, state.ErrUnavailable) {
			return nil
		}
		return err
	})
	return due, err
}

// run replaces the slot if that is needed, and then settles the journal and the duty. Success and a refusal both close
// the journal. Any other error leaves it as it is, so that the next attempt continues.
func (h *healer) run(ctx context.Context) (done *Plan, err error) {
	h.journal, err = loadJournal(ctx, h.conn, h.Slot.Slot, h.state.State)
	if err != nil {
		return nil, err
	}
	done, err = h.replaceIfNeeded(ctx)
	refused := errors.Is(asRefusal(err), ErrRefused)
	if err != nil && !refused {
		return nil, err
	}

	// From here on, err is nil or a refusal. A refusal must not skip these steps.
	if refused {
		if err := h.endDuty(ctx); err != nil {
			return nil, err
		}
	}
	if !h.journal.Open {
		return nil, err
	}
	errClose := h.note(ctx, func(j *journal) {
		j.Open = false
		j.Sending = false
		j.Recent = false
		if done != nil {
			j.Healed = append(j.Healed, h.state.At)
		}
	})
	return done, cmp.Or(err, errClose)
}

// replaceIfNeeded replaces the slot if the inspection shows that it cannot stay, or else if a comparison does. It
// returns nil if the slot stays.
func (h *healer) replaceIfNeeded(ctx context.Context) (*Plan, error) {
	if h.mustReplace() {
		return h.replace(ctx)
	}
	// The comparison may read the slot, which erases the sign that the slot is new. So the intent is stored first.
	if err := h.note(ctx, func(j *journal) { j.Open = true }); err != nil {
		return nil, err
	}
	skips, err := h.skipsEvents(ctx)
	if err != nil || !skips {
		return nil, err
	}
	return h.replace(ctx)
}

// mustReplace reports whether it is clear without a comparison that the slot cannot stay.
func (h *healer) mustReplace() bool {
	if h.gone(h.state) {
		return true
	}
	// An interrupted repair may have left its slot without the failover property.
	unfinished := h.journal.Open && h.fresh(h.state)
	newest := h.state.Newest
	sentByAnotherSlot := h.state.Replaced(h.Slot, newest.Origin, newest.Position, newest.CommittedAt)
	return unfinished || sentByAnotherSlot
}

// note changes the journal, and stores it.
func (h *healer) note(ctx context.Context, change func(*journal)) error {
	change(&h.journal)
	return h.journal.save(ctx, h.conn, h.Slot.Slot)
}

// endDuty keeps a leader from sending, under the duty of an earlier repair, what this one refuses to send. Its sweep
// then only reports.
func (h *healer) endDuty(ctx context.Context) error {
	if !h.state.KeepsLedger() {
		return nil
	}
	duty, err := audit.LoadDuty(ctx, h.conn, h.Slot.Slot)
	if errors.Is(err, state.ErrUnavailable) {
		return nil
	}
	if err != nil {
		return err
	}
	return duty.End(ctx, h.conn, h.Slot.Slot)
}

// selection chooses between the short path and the long one.
func (h *healer) selection(ctx context.Context) (reconcile.Selection, error) {
	way, err := reconcile.InspectPath(ctx, h.conn, h.Slot, h.state.State, h.Sweeps)
	if err != nil {
		return reconcile.Selection{}, err
	}
	h.way = &way
	if way.Obstacle() == "" && way.Widening() != "" { // logged before the comparison, which can then take minutes
		h.Log.Info("the repair must compare a wide window", "from", way.From().UTC(), "reason", way.Widening())
	}
	return way.Selection(), nil
}

func (h *healer) options() reconcile.Options {
	return reconcile.Options{Config: h.Config.Config, Progress: logProgress(h.Log, logProgressEvery)}
}

func (h Heal) paused(reason string) { h.Log.Info("sending pauses, trying again", "reason", reason) }

// skipsEvents reports whether the slot stands past rows whose events were never stored.
func (h *healer) skipsEvents(ctx context.Context) (skips bool, err error) {
	selected, err := h.selection(ctx)
	if err != nil {
		return false, err
	}
	o := h.options()
	o.Peek = true
	o.NoLeader = true
	examine := func(ctx context.Context, c *comparison) error {
		// An event that was stored and then removed counts as missing, too, but the slot has not skipped it.
		neverStored := c.report.Counts[Missing] > c.report.Removed
		recreated := h.state.Recreated(h.Slot)
		skips = neverStored || recreated && c.mayHaveSkipped()
		if skips {
			return nil
		}
		if err := h.mayLeaveRest(ctx, c); err != nil {
			return err
		}
		if err := h.leaveRest(ctx, c); err != nil {
			return err
		}
		if !recreated {
			return nil
		}
		return h.keep(ctx, c)
	}
	err = h.sender.compare(ctx, h.conn, selected, o, examine)
	if errors.Is(err, errWouldRefuse) {
		err = h.sender.compare(ctx, h.conn, h.way.LongPath(errWouldRefuse.Error()), o, examine)
	}
	return skips, err
}

// errWouldRefuse ends the examination of a window whose older rows must not be left to the sweep. The examination is
// then repeated on the long path.
var errWouldRefuse = errors.New("relay would refuse to send a skipped event")

// mayLeaveRest applies the refusals to a slot that stays, since the sweep would send what it has skipped outside the
// window.
func (h *healer) mayLeaveRest(ctx context.Context, c *comparison) error {
	if !c.Selection.OnShortPath() {
		return nil
	}
	err := h.checkAll(ctx, c)
	if errors.Is(err, ErrRefused) {
		return errWouldRefuse
	}
	return err
}

// checkAll applies the refusals of both kinds.
func (h *healer) checkAll(ctx context.Context, c *comparison) error {
	if err := h.checkStanding(ctx); err != nil {
		return err
	}
	_, err := h.checkHistory(ctx, c)
	return err
}

// leaveRest stores the duty to sweep if the comparison has seen only a window, since created_at proves nothing (I13).
func (h *healer) leaveRest(ctx context.Context, c *comparison) error {
	if !c.Selection.OnShortPath() {
		h.Log.Info("compared all rows that no sweep has verified",
			"compared", "unverified", "reason", c.Selection.Obstacle())
		return nil
	}
	h.Log.Info("compared the recent rows; a sweep follows beside delivery",
		"compared", "window", "from", h.way.From().UTC())
	return audit.Owe(ctx, h.conn, h.Slot.Slot, h.state.At)
}

// keep clears a recreated slot for delivery. It stays because only it has the events whose rows were deleted since it
// began.
func (h *healer) keep(ctx context.Context, c *comparison) error {
	begin, _ := h.state.Begin(h.Slot)
	if begin.Gap && !begin.Settled { // the relay will extend that gap by this outage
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

// replace sends the missing events and creates a new slot, unless a refusal applies.
func (h *healer) replace(ctx context.Context) (*Plan, error) {
	if err := h.checkStanding(ctx); err != nil {
		return nil, err
	}
	h.Log.Info("repairing the slot", "slot", h.Slot.Slot, "postgres", h.state.Where)
	selected, err := h.selection(ctx)
	if err != nil {
		return nil, err
	}
	// This relay has the repair's lock, so a temporary slot is left over from a repair that is dead or frozen.
	if h.state.Replacing {
		if err := slot.AbortReplace(ctx, h.conn, h.Slot); err != nil {
			return nil, err
		}
	}
	done, err := h.sender.replaceSlot(ctx, h.conn, selected, h.options(), h.admit)
	if err != nil {
		return nil, err
	}
	return h.ofAllAttempts(done.plan), nil
}

// ofAllAttempts completes the last attempt's plan with what the earlier attempts have done.
func (h *healer) ofAllAttempts(last Plan) *Plan {
	all := h.sender.sending
	h.sender.complete(last.Report)
	last.Report.RolledBack = h.rolledBack
	last.Exact = last.Exact && !all.inexact
	last.Sequenced = last.Sequenced && !all.unsequenced
	return &last
}

// checkHistory applies the refusals that need the comparison.
func (h *healer) checkHistory(ctx context.Context, c *comparison) (reconcile.History, error) {
	f, past, err := c.refusalFacts(ctx, h.conn, h.journal.hasSent(), time.Second)
	if err != nil {
		return past, err
	}
	f.Removed = c.report.Removed
	// A refusal does not stop a slot that still exists, so the statement must spare the rows that it will deliver.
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

// admit is the policy of the automatic repair. It needs both the ledger and a readable stream. Unless a refusal
// applies, it stores what must precede the first event: the duty, if there is one, and the journal.
func (h *healer) admit(ctx context.Context, c *comparison) error {
	if err := cmp.Or(c.NoLedger, c.Unreadable); err != nil {
		return err
	}
	past, err := h.checkHistory(ctx, c)
	if err != nil {
		return err
	}
	if err := h.leaveRest(ctx, c); err != nil {
		return err
	}
	err = h.note(ctx, func(j *journal) {
		j.Open = true
		j.Sending = true
		j.Recent = c.onlyRecentHoles()
	})
	if err != nil {
		return err
	}
	h.rolledBack = max(h.rolledBack, past.Named)
	if err := c.LogNamed(ctx, h.Log, past); err != nil { // once they are in the ledger, no comparison logs those events
		return err
	}
	return c.reportLosses(ctx, h.Retention)
}
