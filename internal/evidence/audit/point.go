package audit

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/reconcile"
)

// backdating is the longest time from an event's created_at to its commit that leaders have seen in the last day or
// two.
type backdating struct {
	Day       int64         `json:"day"` // since the Unix epoch
	Today     time.Duration `json:"today_ns"`
	Yesterday time.Duration `json:"yesterday_ns"`
}

// with returns b with one more observation: seen is the longest time from a created_at to its commit that a leader has
// met by the time at. b keeps the maximum of each of two days. On the next day Today becomes Yesterday, and after a
// longer pause both are forgotten. Without events seen is 0 and nothing changes, so an idle outbox writes nothing.
func (b backdating) with(seen time.Duration, at time.Time) backdating {
	const secondsOfDay = 24 * 60 * 60
	switch day := at.Unix() / secondsOfDay; {
	case seen <= 0:
	case day <= b.Day:
		b.Today = max(b.Today, seen)
	case day == b.Day+1:
		b = backdating{Day: day, Today: seen, Yesterday: b.Today}
	default:
		b = backdating{Day: day, Today: seen}
	}
	return b
}

func (b backdating) longest() time.Duration { return max(b.Today, b.Yesterday) }

// pointAt completes a point. p has what the ledger shows, and pointAt adds the audit's position and the tables.
func (a *Auditor) pointAt(p reconcile.Point, now *facts) *reconcile.Point {
	p.At = a.position.Moments[0].At.UTC()
	p.Backdating = a.position.Backdating.longest()
	p.Relations = now.relations()
	return &p
}

// keepOrWithdrawPoint withdraws the point, from which the short path of an automatic repair compares, if it no longer
// describes the stream, the ledger or the tables (I14). Otherwise it keeps the position from being ahead of the point's
// sequence.
func (a *Auditor) keepOrWithdrawPoint(ctx context.Context, conn *pgx.Conn, now *facts) error {
	p := now.point
	if p == nil {
		return nil
	}
	lostEvidence := now.stream.Stale || now.deletedMessages()
	if lostEvidence || !p.Describes(now.stream.Observed, &now.header) || p.Lacks(now.heaps()) {
		return a.withdrawPoint(ctx, conn, now)
	}
	a.position.recheckAfter(p.Sequence) // the next pass must show that the ledger goes on from there
	return nil
}

// movePoint advances and stores the point of the automatic repair, after a pass over the new rows. through is the
// sequence up to which the ledger has no hole after the point. If that falls short of the position, the point is
// withdrawn instead. The point's time moves only if the relay has passed the commit of every row that was compared.
func (a *Auditor) movePoint(ctx context.Context, conn *pgx.Conn, now *facts, through uint64, slotPassed bool) error {
	if now.point == nil {
		return nil
	}
	if through < a.position.Sequence { // the audit has left a hole to the sweep
		return a.withdrawPoint(ctx, conn, now)
	}
	moved := a.pointAt(*now.point, now)
	moved.Sequence = through
	if !slotPassed {
		moved.At = now.point.At
	}
	now.point = moved
	return reconcile.SavePoint(ctx, conn, a.Slot.Slot, moved)
}

func (a *Auditor) withdrawPoint(ctx context.Context, conn *pgx.Conn, now *facts) error {
	a.noteSign("the point of the automatic repair no longer holds")
	now.point = nil
	return reconcile.SavePoint(ctx, conn, a.Slot.Slot, nil)
}
