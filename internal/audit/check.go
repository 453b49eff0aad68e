package audit

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/ledger"
	"github.com/relay/relay/internal/reconcile"
	"github.com/relay/relay/internal/state"
	"github.com/relay/relay/slot"
)

// facts are what a check learns without reading a table.
type facts struct {
	at         time.Time // by PostgreSQL's clock
	server     string    // system identifier and timeline
	activity   string    // of all tables
	relations  []uint32  // the tables and their partitions
	stream     ledger.Observation
	history    ledger.History
	size       ledger.Size
	hasLedger  bool
	unrecorded bool   // the ledger does not cover the time before its first receipt yet
	regressed  uint64 // how often the broker has lost acked messages
	xmin, xmax uint64 // of a snapshot taken after the rest
}

// horizon bounds the rows that a pass after this check has seen.
func (f facts) horizon() *reconcile.Horizon {
	return &reconcile.Horizon{Xmin: f.xmin, Relations: f.relations, Stream: f.history.Stream, Sequence: f.stream.LastSeq}
}

// mostUncompacted bounds the entries of a ledger that cannot be compacted.
const mostUncompacted = 10_000_000

// check gathers the facts, records the stream's limits, and notes whether a full pass is needed.
func (a *Auditor) check(ctx context.Context, conn *pgx.Conn, nc *nats.Conn) (now facts, err error) {
	s, err := slot.Inspect(ctx, conn, a.Slot)
	if err != nil {
		return now, err
	}
	tables, skipped, err := reconcile.Readable(ctx, conn, a.Slot, s)
	if err = cmp.Or(err, reconcile.Hidden(skipped)); err != nil {
		if reconcile.Unprivileged(err) {
			a.Recorder.Enable(false) // nothing would compact the ledger
		}
		return now, err
	}
	now.at, now.server, now.regressed = s.At, s.SystemID+" "+s.Timeline, a.Relay.Status().Regressed
	for _, t := range tables {
		activity, relations, err := t.Activity(ctx, conn)
		if err != nil {
			return now, err
		}
		now.activity, now.relations = now.activity+activity, append(now.relations, relations...)
	}
	if now.stream, err = reconcile.Observe(ctx, nc, a.Config); err != nil {
		return now, err
	}
	if err := a.checkLedger(ctx, conn, s, &now); err != nil {
		return now, err
	}
	err = conn.QueryRow(ctx, `SELECT pg_snapshot_xmin(s), pg_snapshot_xmax(s) FROM pg_current_snapshot() s`).Scan(&now.xmin, &now.xmax)
	if err != nil {
		return now, err
	}
	explained, err := a.explained(ctx, conn, now)
	if err == nil {
		a.sound, a.last = a.sound && explained, now
	}
	return now, err
}

func (a *Auditor) checkLedger(ctx context.Context, conn *pgx.Conn, s slot.State, now *facts) error {
	l, id := ledger.Ledger{Conn: conn, Slot: a.Slot.Slot}, ledger.IDOf(now.stream.Created)
	var header ledger.Header
	access, err := state.CheckAccess(ctx, conn) // a refused statement would go to the server's log each time
	if now.hasLedger = access.Write; err == nil && now.hasLedger {
		err = reconcile.Update(ctx, l, a.Slot, s, func(h *ledger.Header) error {
			a.sound = a.sound && !h.Stale
			h.Observe(now.stream)
			h.UnrecordedThrough = min(h.UnrecordedThrough, now.stream.LastSeq)
			header = *h
			return nil
		})
	}
	if err != nil {
		return err
	}
	if !now.hasLedger {
		header.Observe(now.stream)
		now.history = header.History(id)
		return nil
	}
	now.history = header.History(id)
	if now.size, err = l.Size(ctx, id); err != nil {
		return err
	}
	a.Recorder.Enable(!a.noSpace || !now.size.Bloated(mostUncompacted))
	now.unrecorded = header.UnrecordedThrough != 0
	stored, err := reconcile.LoadSummary(ctx, conn, a.Slot.Slot) // of a repair, or of the last leader
	a.publish(stored)
	return err
}

// explained reports whether all that has changed since the last check is new messages and expiry.
func (a *Auditor) explained(ctx context.Context, conn *pgx.Conn, now facts) (bool, error) {
	last, limits := a.last, now.history.Limits
	removed := ledger.Range{First: last.stream.Head() + 1, Last: now.stream.Head()}
	switch {
	case now.server != last.server, now.regressed != last.regressed, now.history.Stream != last.history.Stream,
		now.stream.LastSeq < last.stream.LastSeq, now.hasLedger != last.hasLedger, now.size.NewestChunk < last.size.NewestChunk,
		now.stream.Deleted() != last.stream.Deleted() && !limits.Anywhere:
		return false, nil
	case removed.Empty(), removed.Last <= now.history.ExpiredThrough:
		return true, nil
	case now.hasLedger:
		receipt, err := ledger.Ledger{Conn: conn, Slot: a.Slot.Slot}.LastReceipt(ctx, now.history.Stream, removed)
		return now.history.Expired(receipt), err
	}
	// Without receipts only the oldest remaining message tells the age of the removed ones.
	return cmp.Or(now.stream.FirstTime, now.stream.LastTime).UnixMicro() < now.history.ExpiredBefore, nil
}
