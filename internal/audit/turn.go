package audit

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/reconcile"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/internal/verdict"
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

	sweep        *sweep
	sinceSweep   diagnosis.Summary // the most faults that a pass has found since it began
	sweepRetry   time.Time
	failedSweeps int // in a row
	lost         int // parked events without a row
	round        round
}

// session is what the audit remembers of the ledger while one session holds the slot. Between two, another relay may have led.
type session struct {
	timeline string // the audit can reach a new primary before the session on the old one has ended
	number   uint64
	view     *ledger.View // nil if it must be read
	checked  reconcile.StreamCheck
}

// turn checks, and does what is due. term is the context of a sweep, which can outlast the turn.
func (a *Auditor) turn(ctx, term context.Context, conn *pgx.Conn, nc *nats.Conn, alive func()) error {
	now, err := a.check(ctx, conn, nc)
	if err != nil {
		return err
	}
	alive()
	if err := a.follow(ctx, conn, nc, &now); err != nil {
		return err
	}
	err = a.compare(ctx, term, conn, nc, &now)
	if !now.hasLedger {
		return err
	}
	return cmp.Or(err, a.savePosition(ctx, conn), a.expire(ctx, conn, &now))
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
	if p.History != now.history { // the transaction ids and sequences are of another history
		a.stopSweep()
		a.sweepRetry = time.Time{}
		p.Moments = []moment{{At: p.Moments[0].At, Xmin: now.Xmin}}
		p.Sequence = min(p.Sequence, now.stream.Before.LastSeq)
	}
	p.History, p.Gap = now.history, now.gap
	p.Sequence = min(p.Sequence, now.stream.Observed.LastSeq)
	if now.hasLedger {
		if err := a.checkClaims(ctx, conn, now); err != nil {
			return err
		}
		if err := a.savePosition(ctx, conn); err != nil { // the next leader would not see the sign again
			return err
		}
		if err := a.findSuspects(ctx, conn, nc, now); err != nil {
			return err
		}
	}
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
		r.Value = a.position
		return nil
	})
}

// compare runs the passes that are due.
func (a *Auditor) compare(ctx, term context.Context, conn *pgx.Conn, nc *nats.Conn, now *facts) error {
	if a.sweep != nil {
		select {
		case <-a.sweep.done:
			s := a.sweep
			a.sweep = nil
			if err := a.finishSweep(ctx, conn, now, s); err != nil {
				return err
			}
		default:
		}
	}
	changed := now.fingerprint() != a.compared || len(a.suspects) > 0
	if time.Now().Before(a.due) {
		return nil
	}
	if (changed || a.sweepDue(now)) && a.yields() {
		return nil
	}
	var err error
	switch {
	case a.Every < 0:
	case !changed:
		a.noteIdle(now)
	case now.small() && a.sweepDue(now): // that sweep is this turn's pass
	case !now.readWhole():
		began := time.Now()
		err = a.recent(ctx, conn, nc, now)
		a.Log.Debug("audit pass", "full", false, "took", time.Since(began).Round(time.Millisecond))
	}
	switch {
	case !a.sweepDue(now):
	case now.small():
		err = cmp.Or(a.finishSweep(ctx, conn, now, a.sweepOn(term, conn, nc, now)), err)
	default:
		a.startSweep(term, now)
	}
	a.due, a.postponed = time.Now().Add(a.Every), time.Time{}
	if err == nil {
		a.working.Store(time.Now().UnixNano())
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

func (a *Auditor) options() reconcile.Options {
	return reconcile.Options{Config: a.Config, Wait: catchUp, Passed: a.Relay.Passed, Background: true, Gap: a.Relay.Status().UnrecordedGap}
}

// record writes what a pass has learned. xmin is that of [reconcile.Comparison.ReviseSegments].
func (a *Auditor) record(ctx context.Context, conn *pgx.Conn, c *reconcile.Comparison, xmin uint64) (tally reconcile.Tally, err error) {
	if c.NoLedger != nil && c.Unreadable != nil {
		return tally, finding.List{finding.Of("audit", c.Unreadable)}.Err()
	}
	if tally, err = c.Record(ctx); err != nil || c.NoLedger != nil {
		return tally, err
	}
	if err := c.ReviseSegments(ctx, xmin); err != nil || tally.Counts[verdict.Missing] == 0 {
		return tally, err
	}
	return tally, a.recordGap(ctx, conn, c)
}

// recordGap ends the slot rule for those who cannot read the ledger: a role without the grant, and an earlier release.
func (a *Auditor) recordGap(ctx context.Context, conn *pgx.Conn, c *reconcile.Comparison) error {
	latest, err := reconcile.LoadSummary(ctx, conn, a.Slot.Slot)
	repairedSince := latest.Swept().After(c.Rows.Now)
	if err != nil || repairedSince || c.SlotGone {
		return err
	}
	if c.State.Gap(a.Slot) != "" {
		return nil
	}
	return c.State.Record(ctx, conn, a.Slot, "the audit has found events that the slot never delivered")
}

// report publishes and stores a result. A fault withdraws the horizon, so that an automatic repair compares all rows.
func (a *Auditor) report(ctx context.Context, conn *pgx.Conn, now *facts, s *diagnosis.Summary) error {
	a.publish(s)
	if !now.hasLedger {
		return nil
	}
	if s.Faulty() {
		if err := reconcile.SaveHorizon(ctx, conn, a.Slot.Slot, nil); err != nil {
			return err
		}
	}
	return reconcile.SaveSummary(ctx, conn, a.Slot.Slot, a.summary.Load())
}
