package audit

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/reconcile"
)

const (
	catchUp    = 10 * time.Second // for the slot to confirm what a pass has read
	yieldMost  = 30 * time.Second // for which a backlog postpones a pass
	statsDelay = time.Minute      // after which PostgreSQL reports a table's counters at the latest
	firstSpan  = time.Hour        // that the first pass reads if nothing tells how far the audit has come
)

// term is what the audit remembers while its relay leads.
type term struct {
	last     facts // of the last check
	position position
	session  session
	// settledFingerprint is that of the check before the last pass that left nothing pending. While later checks have
	// the same one, no pass is needed.
	settledFingerprint string

	due       time.Time // of the next pass
	postponed time.Time // since when a backlog has kept it waiting; zero if none has

	recentState
	sweepState
	round round // how far expire has come through the old segments
}

// turn is the work of one tick, on its connections.
type turn struct {
	*Auditor
	conn  *pgx.Conn
	nc    *nats.Conn
	now   *facts // of this turn's check
	alive func() // keeps the turn from being ended as stalled
}

func (t *turn) progress(string, uint64, uint64) { t.alive() }

// take runs the steps of one turn. It gathers the facts, follows what has changed, and runs the comparisons that are
// due. With a ledger it then continues a sweep in slices, stores the position, and expires segments. term is the
// context of a sweep, which can outlast the turn.
func (t *turn) take(ctx, term context.Context) error {
	now, err := t.check(ctx, t.conn, t.nc)
	if err != nil {
		return err
	}
	t.now = &now
	t.alive()
	t.notePause()
	if err := t.follow(ctx, t.conn, t.nc, t.now); err != nil {
		return err
	}
	err = t.compare(ctx, term)
	if !now.hasLedger || errors.Is(err, errNotHeld) {
		return err
	}
	// The other steps run in spite of an error, so that a pass that keeps failing stops neither the sweep nor the
	// ledger's expiry.
	errSlices := t.sweepSlices(ctx, term)
	if errors.Is(errSlices, errNotHeld) {
		return errSlices
	}
	errSave := t.savePosition(ctx, t.conn)
	errExpiry := t.expire(ctx, t.conn, t.now)
	return cmp.Or(err, errSlices, errSave, errExpiry)
}

// compare collects a background sweep that has ended. Once the time for the next pass has come, it passes over the new
// rows, begins a sweep if one is due, and schedules the pass after that. A backlog of delivery postpones this by up to
// yieldMost. term is the context of a sweep, which can outlast the turn.
func (t *turn) compare(ctx, term context.Context) error {
	if err := t.collectSweep(ctx); err != nil {
		return err
	}
	// A verdict can have changed if the facts differ from those of the last complete pass, or if messages were lost.
	changed := t.now.fingerprint() != t.settledFingerprint || len(t.suspects) > 0
	if time.Now().Before(t.due) {
		return nil
	}
	hasWork := changed || t.sweepDue(t.now)
	if hasWork && t.yieldToBacklog() {
		return nil
	}

	// A pass that fails keeps neither a sweep from beginning nor the next pass from being scheduled.
	errPass := t.passIfNeeded(ctx, changed)
	errSweep := t.sweepIfDue(ctx, term)
	t.due = time.Now().Add(t.Every)
	t.postponed = time.Time{}
	if err := cmp.Or(errSweep, errPass); err != nil {
		return err
	}
	t.working.Store(time.Now().UnixNano()) // so that Summary does not call the audit overdue
	return nil
}

// yieldToBacklog reports whether the audit must wait because delivery has a backlog. It notes when the wait began, and
// ends it after yieldMost.
func (t *turn) yieldToBacklog() bool {
	if !t.hasBacklog() {
		return false
	}
	t.postponed = cmp.Or(t.postponed, time.Now())
	return time.Since(t.postponed) < yieldMost
}

// collectSweep finishes the sweep in the background, if there is one and it has ended.
func (t *turn) collectSweep(ctx context.Context) error {
	s := t.sweep
	if s == nil {
		return nil
	}
	select {
	case <-s.done:
		t.sweep = nil
		return t.finishSweep(ctx, t.conn, t.now, s)
	default:
		return nil
	}
}

// passIfNeeded passes over the new rows, unless nothing has changed or a sweep takes the place of that pass.
func (t *turn) passIfNeeded(ctx context.Context, changed bool) error {
	switch {
	case t.Every < 0: // the audit is off
		return nil
	case !changed:
		t.noteIdle(t.now)
		return nil
	case t.now.small() && t.sweepDue(t.now): // that sweep is this turn's pass
		return nil
	case t.now.readWhole(): // sweeps are the only passes of such a table
		return nil
	}
	began := time.Now()
	err := t.recent(ctx)
	t.Log.Debug("audit pass", "full", false, "took", time.Since(began).Round(time.Millisecond))
	return err
}

// sweepIfDue sweeps a small table at once, and begins the sweep of a large one.
func (t *turn) sweepIfDue(ctx, term context.Context) error {
	if !t.sweepDue(t.now) {
		return nil
	}
	switch {
	case t.now.small():
		swept := t.sweepSmall(ctx)
		return t.finishSweep(ctx, t.conn, t.now, swept)
	case t.slicesSuffice(t.now):
		t.position.beginSlices(t.now)
	default:
		t.startSweep(term, t.beginSweep(t.now))
	}
	return nil
}

// hasBacklog reports whether delivery is behind, or not known to have caught up.
func (a *Auditor) hasBacklog() bool {
	status := a.Relay.Status()
	lag, known := status.Lag(time.Now())
	return !known || lag > time.Second
}

// noteIdle extends the last result, which holds as long as nothing changes. It writes nothing.
//
// A change can take statsDelay to show in the tables' activity, so the result is extended only up to that long ago.
func (a *Auditor) noteIdle(now *facts) {
	if known := a.summary.Load(); known != nil && !known.Faulty() && a.vouches(now) {
		idle := new(reconcile.Tally).Summary(now.At.Add(-statsDelay))
		idle.Partial = true
		idle.SweptAt = known.Swept()
		a.publish(&idle)
	}
}

// report publishes and stores a result. A fault withdraws the horizon with its point, so that an automatic repair
// compares all rows (I14).
func (a *Auditor) report(ctx context.Context, conn *pgx.Conn, now *facts, s *diagnosis.Summary) error {
	a.publish(s)
	if !now.hasLedger {
		return nil
	}
	if s.Faulty() {
		now.point = nil
		if err := reconcile.SaveHorizon(ctx, conn, a.Slot.Slot, nil); err != nil {
			return err
		}
	}
	return reconcile.SaveSummary(ctx, conn, a.Slot.Slot, a.summary.Load())
}
