package audit

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
)

// follow compares a check with the last one, and acts on what has changed. It counts a sign of trouble, which makes a
// sweep due, abandons a sweep that is outdated, and brings the position up to date. now then becomes a.last.
func (a *Auditor) follow(ctx context.Context, conn *pgx.Conn, nc *nats.Conn, now *facts) error {
	if a.last.At.IsZero() { // the first check since this relay began to lead
		if err := a.loadPosition(ctx, conn, now); err != nil {
			return err
		}
	}
	p := &a.position
	if sign := signOfTrouble(p, &a.last, now, a.summary.Load().Faulty()); sign != "" {
		a.noteSign(sign)
	}
	if p.outdatedBy(now) {
		a.stopSweep()
		p.dropSlices()
		a.sweepRetry = time.Time{}
	}
	p.adopt(now)
	p.Backdating = p.Backdating.with(a.Recorder.Backdating(), now.At)
	if now.hasLedger {
		if err := a.followLedger(ctx, conn, nc, now); err != nil {
			return err
		}
	}
	a.dropUnfitSlices(now)
	a.last = *now
	return nil
}

// followLedger is the part of follow that needs the ledger. It checks the point and the expired part of the ledger,
// stores the position, and notes the rows of lost messages for the next pass.
func (a *Auditor) followLedger(ctx context.Context, conn *pgx.Conn, nc *nats.Conn, now *facts) error {
	if err := a.keepOrWithdrawPoint(ctx, conn, now); err != nil {
		return err
	}
	if err := a.checkAccounted(ctx, conn, now); err != nil {
		return err
	}
	// The position is stored before any pass. After a crash, the next leader might not see the same sign again.
	if err := a.savePosition(ctx, conn); err != nil {
		return err
	}
	return a.findSuspects(ctx, conn, nc, now)
}

// noteSign counts a sign of trouble, which makes a sweep due.
func (a *Auditor) noteSign(sign string) {
	a.position.Signs++
	a.Log.Debug("a sweep is due", "reason", sign)
}

// loadPosition sets a.position to the stored one. If there is none to trust, it begins a position at the last known
// comparison, but no more than firstSpan ago. Without the ledger, or without such a comparison, it then also counts a
// sign of trouble, which makes a sweep due.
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
	a.position = position{
		Moments:  []moment{{At: from, Xmin: now.Xmin}},
		Sequence: now.stream.Observed.LastSeq,
		History:  now.history,
	}
	if !now.hasLedger || a.summary.Load() == nil {
		a.noteSign("nothing tells what was audited")
	}
	return nil
}

// savePosition stores the position, after taking over the signs that a repair has added to the stored one.
func (a *Auditor) savePosition(ctx context.Context, conn *pgx.Conn) error {
	return positionSection().Update(ctx, conn, a.Slot.Slot, func(r *state.Record[position]) error {
		if !r.Restored {
			a.position.Signs = max(a.position.Signs, r.Value.Signs)
		}
		r.Value = a.position
		return nil
	})
}

// signOfTrouble returns why events may be missing that no pass over the new rows would find, "" if nothing suggests
// that. last is the previous check of this leader, or else the zero value. faulty means that the latest result has
// missing or unknown events already.
func signOfTrouble(p *position, last, now *facts, faulty bool) string {
	switch {
	case p.History != now.history:
		return "the server, the slot or the stream is another one"
	case p.isNewDuty(now.duty):
		return "a repair has compared only the recent rows"
	case now.gap != p.Gap && now.gap != "" && !faulty:
		return "the slot has a gap"
	case now.stream.Stale:
		return "relay's state was lost or restored"
	case len(now.stream.Losses) > 0, now.deletedMessages(), !now.hasLedger && now.unexplainedHead():
		return "the stream has lost messages"
	case now.header.Unrepaired && !last.header.Unrepaired && !faulty:
		return "the ledger notes lost messages"
	case last.At.IsZero(): // the remaining signs are differences between two checks
		return ""
	case now.regressed != last.regressed:
		return "the broker has lost messages"
	case now.hasLedger != last.hasLedger, now.newest < last.newest, now.hasLedger && now.dropped != last.dropped:
		return "the ledger lacks receipts"
	case attached(last.heaps(), now.heaps()):
		return "a table or a partition with rows has joined"
	}
	return ""
}

// deletedMessages reports whether messages were deleted from the middle of a stream that does not do that by itself.
func (f *facts) deletedMessages() bool {
	o := f.stream.Observed
	return f.stream.Before.Stream != 0 && o.Deleted() > f.stream.Before.Deleted && !ledger.LimitsOf(o.State).Anywhere
}

// unexplainedHead reports whether the stream has removed its oldest messages since the last check, and its limits do
// not explain that. It stands in for the search for a purge where there are no receipts. Only the oldest remaining
// message then tells the age of the removed ones.
func (f *facts) unexplainedHead() bool {
	o := f.stream.Observed
	before := f.stream.Before
	history := f.header.History(before.Stream)
	// Head is the last sequence that was removed, so it has moved if it has reached the former first one.
	headMoved := before.Stream != 0 && o.Head() >= before.FirstSeq
	if !headMoved || o.Head() <= history.ExpiredThrough {
		return false
	}
	// The maximum age explains it if even the oldest remaining message, or the last of an empty stream, is that old.
	explainedByAge := cmp.Or(o.FirstTime, o.LastTime).UnixMicro() < history.ExpiredBefore
	return !explainedByAge
}

// attached reports whether a table or a partition is new and not empty.
func attached(before, now []rowset.Heap) bool {
	return slices.ContainsFunc(now, func(h rowset.Heap) bool {
		return h.Blocks > 0 && !slices.ContainsFunc(before, func(old rowset.Heap) bool { return old.OID == h.OID })
	})
}
