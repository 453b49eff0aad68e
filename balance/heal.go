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
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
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
	conn   *pgx.Conn
	sender Repair // counts the events of all attempts
	// rolledBack is the most rolled-back events that an attempt has named. Once an attempt has written them to the
	// ledger, a later one may no longer find them.
	rolledBack uint64

	// Of the present attempt.
	state   servers.Observation
	journal journal
	path    *reconcile.PathFacts // decides between the short path and the long one; set by selection
}

// Run replaces a slot that is missing, invalidated or stale, or that somebody has recreated past undelivered events.
// seen is the relay's last inspection, with the stream's facts. Run returns what it has carried out, nil if the slot
// stays.
func (h Heal) Run(ctx context.Context, seen slot.State) (done *Plan, err error) {
	if h.Planned == nil {
		h.Planned = &Planned{}
		defer h.Planned.Close()
	}
	// h.Planned has the events that a failed Run has left unsent. That plan is void once another process has replaced
	// the slot, which changes its recorded begin, or once a failover may have undone rows, which changes the timeline.
	begin, _ := seen.Begin(h.Slot)
	h.Planned.events.KeepWithin(fmt.Sprint(seen.Timeline, " ", begin.Start, " ", begin.LSN), h.Log)
	done, err = h.runIfDue(ctx, seen)
	if err == nil { // this warns only if an earlier Run has left events that are still unsent
		h.Planned.events.Abandon(h.Log, "the slot no longer needs the repair that had planned them")
	}
	return done, err
}

// runIfDue takes the repair's lock if the slot must be examined, and makes attempts until one is not interrupted by a
// migration.
func (h Heal) runIfDue(ctx context.Context, seen slot.State) (done *Plan, err error) {
	last := servers.Observation{State: seen}
	if due, err := h.due(ctx, last); !due || err != nil {
		return nil, err
	}
	var served []outbox.Table // the inspected tables; a pattern such as *.outbox could match further ones by now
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

// attempt inspects the slot, and repairs it unless a relay has taken it or the server is a standby. If the slot can
// still deliver, a refusal is logged and not returned. A failure is recorded for status, unless it is a refusal, a
// migration's interruption or the end of ctx.
func (h *healer) attempt(ctx context.Context) (done *Plan, err error) {
	h.state, err = h.state.Reinspect(ctx, h.conn, h.Slot)
	if err != nil {
		return nil, err
	}
	taken := h.state.Slot != nil && h.state.Slot.Active
	if taken || h.state.InRecovery {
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

// run replaces the slot if that is needed, and returns the plan that it has carried out, nil if the slot stays. Success
// and a refusal both close the journal, and a refusal also ends the sweep's duty to send. Any other error leaves the
// journal as it is, so that the next attempt continues.
func (h *healer) run(ctx context.Context) (done *Plan, err error) {
	h.journal, err = loadJournal(ctx, h.conn, h.Slot.Slot, h.state.State)
	if err != nil {
		return nil, err
	}
	done, err = h.replaceIfNeeded(ctx)
	if err == nil {
		if !h.journal.Open {
			return nil, nil
		}
		return done, h.closeJournal(ctx, done != nil)
	}
	if !errors.Is(asRefusal(err), ErrRefused) {
		return nil, err
	}
	refusal := err
	if err := h.endDuty(ctx); err != nil {
		return nil, err
	}
	if h.journal.Open {
		_ = h.closeJournal(ctx, false) // the refusal is the error that counts
	}
	return nil, refusal
}

// closeJournal notes that the examination or replacement of the slot has ended, and the time if it was replaced.
func (h *healer) closeJournal(ctx context.Context, replaced bool) error {
	return h.note(ctx, func(j *journal) {
		j.Open = false
		j.Sending = false
		j.Recent = false
		if replaced {
			j.Healed = append(j.Healed, h.state.At)
		}
	})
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

// note changes the journal, and stores it.
func (h *healer) note(ctx context.Context, change func(*journal)) error {
	change(&h.journal)
	return h.journal.save(ctx, h.conn, h.Slot.Slot)
}

func (h *healer) options(ctx context.Context) reconcile.Options {
	return reconcile.Options{Config: h.Config.Config, Progress: logProgress(h.Log, progressInterval(ctx))}
}

func (h Heal) paused(reason string) { h.Log.Info("sending pauses, trying again", "reason", reason) }

// replace sends the missing events and creates a new slot, unless a refusal applies.
func (h *healer) replace(ctx context.Context) (*Plan, error) {
	if err := h.checkStanding(ctx); err != nil {
		return nil, err
	}
	h.Log.Info("repairing the slot", "slot", h.Slot.Slot, "postgres", h.state.Where)
	if s := h.state.Slot; s != nil && !s.Lost() {
		h.Log.Info("the repair drops the slot with its pending events: only those whose rows are in the table will arrive",
			"slot", h.Slot.Slot)
	}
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
	done, err := h.sender.replaceSlot(ctx, h.conn, selected, h.options(ctx), h.admit)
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

// admit decides whether the automatic repair may send, after its comparison and before its first event. It needs both
// the ledger and a readable stream. Unless a refusal applies, it stores the sweep's duty, if there is one, and notes in
// the journal that sending begins. It then logs the rolled-back events, and adds the intervals that may be lost to the
// report.
func (h *healer) admit(ctx context.Context, c *comparison) error {
	if err := cmp.Or(c.NoLedger, c.Unreadable); err != nil {
		return err
	}
	past, err := h.checkHistory(ctx, c)
	if err != nil {
		return err
	}
	if err := h.leaveOlderToSweep(ctx, c); err != nil {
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
