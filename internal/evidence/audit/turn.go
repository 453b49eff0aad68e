package audit

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/postgres/state"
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
	compared string // the fingerprint of the last pass that left nothing pending

	due, postponed time.Time
	suspects       []ledger.Span // of the rows whose messages were lost since the last pass
	deleted        []uint64      // the sequences that were last seen deleted
	foundBefore    bool          // the last pass over the new rows found a fault
	localTime      bool          // it may have missed them all: see mayBeLocalTime
	// strays means that the last pass has found messages of this slot without row and receipt, as a rollback leaves them, and
	// unexplained that two have.
	strays, unexplained bool

	sweep        *sweep    // that runs in the background
	sliceDue     time.Time // by the sweep's rate
	sweepRetry   time.Time
	failedSweeps int // in a row
	lost         int // parked events without a row
	round        round
}

// turn is the work of one tick, on its connections.
type turn struct {
	*Auditor
	conn  *pgx.Conn
	nc    *nats.Conn
	now   *facts
	alive func() // keeps the turn from being ended as stalled
}

func (t *turn) progress(string, uint64, uint64) { t.alive() }

// take checks, and does what is due. term is the context of a sweep, which can outlast the turn.
func (t *turn) take(ctx, term context.Context) error {
	now, err := t.check(ctx, t.conn, t.nc)
	if err != nil {
		return err
	}
	t.now = &now
	t.alive()
	if err := t.follow(ctx, t.conn, t.nc, t.now); err != nil {
		return err
	}
	err = t.compare(ctx, term)
	if !now.hasLedger {
		return err
	}
	return cmp.Or(err, t.sweepSlices(ctx, term), t.savePosition(ctx, t.conn), t.expire(ctx, t.conn, t.now))
}

// follow notes what has changed since the last check.
func (a *Auditor) follow(ctx context.Context, conn *pgx.Conn, nc *nats.Conn, now *facts) error {
	if a.last.At.IsZero() {
		if err := a.loadPosition(ctx, conn, now); err != nil {
			return err
		}
	}
	p := &a.position
	if sign := signOfTrouble(p, &a.last, now, a.summary.Load().Faulty()); sign != "" {
		a.noteSign(sign)
	}
	newDuty := now.duty != 0 && now.duty != p.Duty
	if newDuty || p.History != now.history { // what a sweep has seen so far no longer counts
		a.stopSweep()
		p.Sweep, a.sweepRetry = nil, time.Time{}
	}
	if p.History != now.history { // the transaction ids and sequences are of another history
		p.Moments = []moment{{At: p.Moments[0].At, Xmin: now.Xmin}}
		p.Sequence = min(p.Sequence, now.stream.Before.LastSeq)
	}
	p.History, p.Gap, p.Duty = now.history, now.gap, now.duty
	p.Backdating = p.Backdating.with(a.Recorder.Backdating(), now.At)
	p.Sequence = min(p.Sequence, now.stream.Observed.LastSeq)
	if now.hasLedger {
		if err := cmp.Or(a.checkClaims(ctx, conn, now), a.checkPoint(ctx, conn, now)); err != nil {
			return err
		}
		if err := a.savePosition(ctx, conn); err != nil { // the next leader would not see the sign again
			return err
		}
		if err := a.findSuspects(ctx, conn, nc, now); err != nil {
			return err
		}
	}
	a.checkSlices(now)
	a.last = *now
	return nil
}

func (a *Auditor) noteSign(sign string) {
	a.position.Signs++
	a.Log.Debug("a sweep is due", "reason", sign)
}

func (a *Auditor) loadPosition(ctx context.Context, conn *pgx.Conn, now *facts) error {
	if now.hasLedger {
		r, err := positionSection().Load(ctx, conn, a.Slot.Slot)
		if err != nil {
			return err
		}
		if !r.Restored && len(r.Value.Moments) > 0 {
			a.position = r.Value
			return nil
		}
	}
	from := now.At.Add(-firstSpan)
	if known := a.summary.Load(); known != nil && known.ComparedAt.After(from) {
		from = known.ComparedAt
	}
	a.position = position{Moments: []moment{{At: from, Xmin: now.Xmin}}, Sequence: now.stream.Observed.LastSeq, History: now.history}
	if !now.hasLedger || a.summary.Load() == nil {
		a.noteSign("nothing tells what was audited")
	}
	return nil
}

func (a *Auditor) savePosition(ctx context.Context, conn *pgx.Conn) error {
	return positionSection().Update(ctx, conn, a.Slot.Slot, func(r *state.Record[position]) error {
		if !r.Restored { // see Owe
			a.position.Signs = max(a.position.Signs, r.Value.Signs)
		}
		r.Value = a.position
		return nil
	})
}

// compare runs the passes that are due.
func (t *turn) compare(ctx, term context.Context) error {
	now := t.now
	if t.sweep != nil {
		select {
		case <-t.sweep.done:
			s := t.sweep
			t.sweep = nil
			if err := t.finishSweep(ctx, t.conn, now, s); err != nil {
				return err
			}
		default:
		}
	}
	changed := now.fingerprint() != t.compared || len(t.suspects) > 0
	if time.Now().Before(t.due) {
		return nil
	}
	if (changed || t.sweepDue(now)) && t.yields() {
		return nil
	}
	var err error
	switch {
	case t.Every < 0:
	case !changed:
		t.noteIdle(now)
	case now.small() && t.sweepDue(now): // that sweep is this turn's pass
	case !now.readWhole():
		began := time.Now()
		err = t.recent(ctx)
		t.Log.Debug("audit pass", "full", false, "took", time.Since(began).Round(time.Millisecond))
	}
	switch {
	case !t.sweepDue(now):
	case now.small():
		err = cmp.Or(t.finishSweep(ctx, t.conn, now, t.sweepSmall(ctx)), err)
	case t.slicesSuffice(now):
		t.beginSlices(now)
	default:
		t.startSweep(term, t.newSweep(now))
	}
	t.due, t.postponed = time.Now().Add(t.Every), time.Time{}
	if err == nil {
		t.working.Store(time.Now().UnixNano())
	}
	return err
}

// yields reports whether a backlog postpones the pass.
func (a *Auditor) yields() bool {
	status := a.Relay.Status()
	if lag, known := status.Lag(time.Now()); known && lag <= time.Second {
		return false
	}
	a.postponed = cmp.Or(a.postponed, time.Now())
	return time.Since(a.postponed) < yieldMost
}

// noteIdle extends the last result, which holds as long as nothing changes. It writes nothing.
func (a *Auditor) noteIdle(now *facts) {
	if known := a.summary.Load(); known != nil && !known.Faulty() && a.vouches(now) {
		idle := new(reconcile.Tally).Summary(now.At.Add(-statsDelay))
		idle.Partial, idle.SweptAt = true, known.Swept()
		a.publish(&idle)
	}
}

// report publishes and stores a result. A fault withdraws the horizon with its point, so that an automatic repair compares all rows.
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
