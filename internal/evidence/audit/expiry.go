package audit

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
)

// The work of one turn.
const (
	mostProbes  = 8 // of segments that a row still needs
	mostExpired = 200
)

// probeable reports whether a cheap query tells if any table has a row in a span of created_at.
func (f *facts) probeable() bool {
	return f.searchable() && !slices.ContainsFunc(f.tables, func(t table) bool { return !t.Timestamped() })
}

// expiryNeedsSweeps reports whether the ledger has a segment for which no cheap query can show that its rows are gone,
// so that only sweeps can let it expire.
func (f *facts) expiryNeedsSweeps() bool {
	undated := slices.ContainsFunc(f.view.Index, func(s ledger.Segment) bool { return s.Undated })
	return len(f.view.Index) > 1 && (undated || !f.probeable())
}

// awaitsSecondSweep reports whether one more sweep can let a segment expire.
func (f *facts) awaitsSecondSweep() bool {
	oneSweepShort := func(s ledger.Segment) bool { return s.Unseen == ledger.UnseenPasses-1 }
	return !f.partial && slices.ContainsFunc(f.mayExpire(), oneSweepShort)
}

// mayExpire returns the segments, from the oldest on, that are old enough to expire: their rows are visible, and the
// duplicate window has passed. The newest segment with receipts and all later ones stay, since that one shows a new
// leader whether the broker has gone back.
func (f *facts) mayExpire() ledger.Index {
	newest := len(f.view.Index) - 1
	for newest > 0 && f.view.Index[newest].Empty() { // Empty: it has no sequences, and so no receipts
		newest--
	}
	older := f.view.Index[:max(newest, 0)]
	for i, s := range older {
		// The rows are visible once all transactions up to the one that sealed the segment have ended. An id that this
		// cluster has not issued yet is of another cluster.
		visible := s.SealedBy < f.Xmin || s.SealedBy >= f.Next
		// Within the duplicate window, a duplicate ack can refer to one of the segment's receipts.
		inDuplicateWindow := f.At.Sub(s.SealedAt) < f.stream.Observed.DuplicateWindow
		if !visible || inDuplicateWindow {
			return older[:i]
		}
	}
	return older
}

// expire deletes the segments of the ledger that no row can need: the tables have none in their span, or the sweeps
// have found none. It considers only those that are old enough, and none while some rows are out of sight.
//
// A segment for which the sweeps have found no row is tried at once. The others take a query each, so they are spread
// over the turns: a.round remembers where to go on, and a turn stops once mostProbes have proved to be needed.
func (a *Auditor) expire(ctx context.Context, conn *pgx.Conn, now *facts) error {
	old := now.mayExpire()
	if len(old) == 0 || now.partial {
		return nil
	}
	if err := rowset.PreferIndexes(ctx, conn); err != nil {
		return err
	}
	a.round.begin(old, now.activity)
	stillNeeded := 0
	expired := 0
	for i := range old {
		s := now.view.Index[i-expired] // a segment that expires leaves the index, and the next one takes its place
		sweptEmpty := s.Unseen >= ledger.UnseenPasses
		inRound := a.round.awaits(s) && stillNeeded < mostProbes
		if !sweptEmpty && !inRound {
			continue
		}
		gone, err := a.expireSegment(ctx, conn, now, s)
		if err != nil {
			return err
		}
		if inRound {
			a.round.markExamined(s)
		}
		if gone {
			expired++
		} else {
			stillNeeded++
		}
		if expired == mostExpired {
			break
		}
	}
	return nil
}

// expireSegment deletes a segment unless a row may still need it.
//
// The leader's view may be out of date, so before deleting it reads the segment and its chunks again. If the stored
// segment differs, it starts over with that. If the chunks hold more than the segment says, it only corrects the
// segment.
func (a *Auditor) expireSegment(
	ctx context.Context, conn *pgx.Conn, now *facts, s ledger.Segment,
) (gone bool, err error) {
	if needed, err := now.needs(ctx, conn, &s); needed || err != nil {
		return false, err
	}
	l := ledger.Ledger{Conn: conn, Slot: a.Slot.Slot}
	stored, err := l.Reread(ctx, s)
	if err != nil {
		return false, err
	}
	if stored != s { // a comparison has revised it
		now.view.Replace(stored)
		return a.expireSegment(ctx, conn, now, stored)
	}
	plan, err := l.PlanExpiry(ctx, now.view.Index, s, &now.header)
	if err != nil {
		return false, err
	}
	if plan.Segment != s { // a chunk has committed after the seal
		plan.Unseen = 0
		now.view.Replace(plan.Segment)
		return false, l.Revise(ctx, &plan.Segment)
	}
	return now.carryOutExpiry(ctx, l, &plan)
}

// carryOutExpiry deletes the segment of a plan from the ledger and the view, and notes the span of its rows as
// forgotten. It does nothing while a partition is being detached.
func (f *facts) carryOutExpiry(ctx context.Context, l ledger.Ledger, plan *ledger.Expiry) (gone bool, err error) {
	forgotten, err := f.emptyAround(ctx, l.Conn, plan.Segment)
	if err != nil {
		return false, err
	}
	// Retention may have begun to detach a partition since the check. The probes have then not seen its rows.
	if detaching, err := f.detaching(ctx, l.Conn); detaching || err != nil {
		return false, err
	}
	const hadLedger = true
	err = l.Update(ctx, hadLedger, func(h *ledger.Header) error {
		h.Forget(forgotten)
		f.header.Forgotten = h.Forgotten
		return l.Expire(ctx, plan, h)
	})
	if err != nil {
		return false, err
	}
	f.view.Remove(plan.Segment)
	return true, nil
}

// checkAccounted searches the expired part of the ledger for holes, once. Release 0.4.0 has opened such holes, since
// its expiry dropped some placeholders. Finding one sets a.snapshotDue, so that a sweep from a snapshot closes them.
// Left to the daily sweep, they would make the events of a slot that is lost meanwhile unknown.
func (a *Auditor) checkAccounted(ctx context.Context, conn *pgx.Conn, now *facts) (err error) {
	if a.position.AccountedChecked || a.snapshotDue {
		return nil
	}
	if through := now.header.ForgottenThrough; through > 0 {
		l := ledger.Ledger{Conn: conn, Slot: a.Slot.Slot}
		a.snapshotDue, err = l.HasUnaccounted(ctx, ledger.IDOf(now.stream.Observed.Created), through)
		if err != nil {
			return err
		}
	}
	a.position.AccountedChecked = !a.snapshotDue
	return nil
}

// needs reports whether a row may still need an entry of the segment (I11).
func (f *facts) needs(ctx context.Context, conn *pgx.Conn, s *ledger.Segment) (bool, error) {
	switch {
	case s.Unseen >= ledger.UnseenPasses: // enough sweeps have found no row for it
		return false, nil
	case s.Undated: // its span is only an estimate, so no query can show that its rows are gone
		return true, nil
	case !f.probeable(): // no cheap query can tell, so any segment that has had a row counts as needed
		return !s.Created.Empty(), nil
	}
	return f.hasRowIn(ctx, conn, s.Created)
}

// emptyAround returns a span of created_at for the header to note as forgotten when a segment expires. No table has a
// row in it, except at times that are forgotten already. It begins with the segment's span. To keep the header's list
// short, it widens that by the spans in the list, newest first, until a row lies in between. The result is empty if the
// segment's own span has a row, or if the tables cannot be probed.
func (f *facts) emptyAround(ctx context.Context, conn *pgx.Conn, s ledger.Segment) (empty ledger.Span, err error) {
	if !f.probeable() || s.Created.Empty() {
		return empty, nil
	}
	if has, err := f.hasRowIn(ctx, conn, s.Created); has || err != nil {
		return empty, err
	}
	empty = s.Created
	for _, forgotten := range slices.Backward(f.header.Forgotten) {
		// Only the gap is new. A probe of the forgotten span would pass the index entry of every row that awaits vacuum.
		if has, err := f.hasRowIn(ctx, conn, empty.Between(forgotten)); has || err != nil {
			return empty, err
		}
		empty = empty.Union(forgotten)
	}
	return empty, nil
}

// hasRowIn reports whether any table has a row in a span of created_at.
func (f *facts) hasRowIn(ctx context.Context, conn *pgx.Conn, s ledger.Span) (has bool, err error) {
	for i := 0; i < len(f.tables) && !s.Empty(); i++ {
		t := &f.tables[i]
		query := "SELECT EXISTS (SELECT FROM " + t.From.SQL() + " WHERE " + t.probeCondition(s) + ")"
		err := conn.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&has)
		if has || err != nil {
			return has, err
		}
	}
	return false, nil
}
