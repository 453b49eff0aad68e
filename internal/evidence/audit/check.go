package audit

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

// facts are what a check learns without reading a table.
type facts struct {
	moment             // taken after the other facts
	history     string // see position.History
	slotHistory string // the part of it that PostgreSQL shows
	gap         string // why the slot may have skipped rows; "" if nothing suggests that
	tables      []table
	activity    string // changes when rows of any table change: see [rowset.Table.Activity]
	unlisted    bool   // the slot serves a table that --table lacks
	partial     bool   // some of the slot's rows are out of sight: a table is unlisted, or a partition is half detached
	stream      reconcile.StreamCheck
	header      ledger.Header
	view        *ledger.View // empty without a ledger
	newest      int64        // the ledger's newest chunk
	hasLedger   bool         // the role may write relay's state
	parked      bool         // the slot's record lists a parked event
	duty        Duty
	point       *reconcile.Point // as stored; nil if there is none
	regressed   uint64           // how often the broker has lost messages that this relay had stored
	dropped     uint64           // receipts that this relay did not write
}

// fingerprint changes with everything that can change a verdict.
func (f *facts) fingerprint() string {
	return fmt.Sprint(f.activity, f.history, f.stream.Observed.LastSeq, f.newest)
}

func (f *facts) heaps() (all []rowset.Heap) {
	for _, t := range f.tables {
		all = append(all, t.Heaps...)
	}
	return all
}

func (f *facts) relations() (oids []uint32) {
	for _, heap := range f.heaps() {
		oids = append(oids, heap.OID)
	}
	return oids
}

// horizon bounds the rows that a sweep after this check has seen.
func (f *facts) horizon() reconcile.Horizon {
	return reconcile.Horizon{
		Xmin:      f.Xmin,
		Relations: f.relations(),
		Stream:    ledger.IDOf(f.stream.Observed.Created),
		Sequence:  f.stream.Observed.LastSeq,
	}
}

// check gathers the facts of a turn about slot, tables, ledger and stream, without reading a row of the outbox. It also
// publishes the stored result, records the stream's limits and losses, and turns the recorder on or off by the role's
// privileges.
func (a *Auditor) check(ctx context.Context, conn *pgx.Conn, nc *nats.Conn) (now facts, err error) {
	now.view = &ledger.View{}
	access, err := state.CheckAccess(ctx, conn) // a refused statement would go to the server's log each time
	if err != nil {
		return now, err
	}
	now.hasLedger = access.Write
	// The stored result, of a repair or of the last leader, is published first. If the steps below keep failing, there
	// is then a result to show as stale.
	if now.hasLedger {
		stored, err := reconcile.LoadSummary(ctx, conn, a.Slot.Slot)
		if err != nil {
			return now, err
		}
		a.publishStored(stored)
	}
	s, err := a.inspectHeld(ctx, conn)
	if err != nil {
		return now, err
	}
	if err := a.checkTables(ctx, conn, s, &now); err != nil {
		return now, err
	}
	now.parked = s.Publication != nil && len(s.Publication.Mark().Parked) > 0
	if now.hasLedger {
		err = a.checkLedger(ctx, conn, nc, s, &now)
	} else {
		err = a.checkStream(ctx, nc, &now)
	}
	if err != nil {
		return now, err
	}
	a.noteIndicators(s, &now)
	now.moment, err = currentMoment(ctx, conn)
	return now, err
}

// noteIndicators adds to now the facts whose change is a sign of trouble, and that need no query. now.stream must be
// set already.
func (a *Auditor) noteIndicators(s slot.State, now *facts) {
	now.slotHistory = a.slotHistory(s)
	now.history = fmt.Sprint(now.slotHistory, " ", ledger.IDOf(now.stream.Observed.Created))
	now.gap = servers.WithoutStream(s).Gap(a.Slot)
	now.regressed = a.Relay.Status().Regressed
	now.dropped = a.Recorder.Dropped()
}

// currentMoment returns PostgreSQL's time, with the transactions that are running.
func currentMoment(ctx context.Context, conn *pgx.Conn) (m moment, err error) {
	// Next is the id of the next transaction to begin. A snapshot's xmax is only one more than the newest that has
	// ended, and its age is the distance from there to the next id.
	err = conn.QueryRow(ctx, `SELECT statement_timestamp(), pg_snapshot_xmin(s), pg_snapshot_xmax(s)::text::bigint + age(pg_snapshot_xmax(s)::xid)
		FROM pg_current_snapshot() s`).Scan(&m.At, &m.Xmin, &m.Next)
	return m, err
}

// checkTables gathers the facts about the tables. It fails unless the role can read all of their rows.
func (a *Auditor) checkTables(ctx context.Context, conn *pgx.Conn, s slot.State, now *facts) error {
	tables, skipped, err := rowset.Readable(ctx, conn, a.Slot, s)
	err = cmp.Or(err, rowset.Hidden(skipped))
	if err != nil {
		if rowset.Unprivileged(err) {
			a.Recorder.Enable(false) // nothing could tell when a receipt may expire
		}
		return err
	}
	for _, t := range tables {
		inspected, activity, err := inspectTable(ctx, conn, t)
		if err != nil {
			return err
		}
		now.tables = append(now.tables, inspected)
		now.activity += activity
	}
	detaching, err := now.detaching(ctx, conn)
	if err != nil {
		return err
	}
	now.unlisted = len(s.JudgeServed(a.Slot)) > 0 // the slot serves a table that --table lacks
	now.partial = now.unlisted || detaching
	return nil
}

// checkLedger gathers the facts about the ledger and the stream in now, and loads the duty and the point. On the way it
// seals new chunks into segments, records what the stream has lost, and turns the recorder on.
func (a *Auditor) checkLedger(
	ctx context.Context, conn *pgx.Conn, nc *nats.Conn, s slot.State, now *facts,
) (err error) {
	l := ledger.Ledger{Conn: conn, Slot: a.Slot.Slot}
	// Another relay may have led between two sessions, so a new one forgets what the audit knew of the ledger.
	if number := a.Relay.Status().Sessions; number != a.session.number {
		a.session = session{number: number}
	}
	if a.session.view == nil {
		a.session.view = &ledger.View{}
	}
	if err := l.Refresh(ctx, a.session.view); err != nil {
		return err
	}
	now.view = a.session.view
	now.stream, now.header, err = reconcile.CheckStream(ctx, l, now.view.Index, nc, a.Config, s, a.session.checked)
	if err != nil {
		return err
	}
	a.rollback.Store(new(now.header.LastRollback()))
	a.session.checked = now.stream
	now.newest = now.view.Newest
	a.Recorder.Enable(true)
	if now.duty, err = LoadDuty(ctx, conn, a.Slot.Slot); err != nil {
		return err
	}
	horizon, err := reconcile.LoadHorizon(ctx, conn, a.Slot.Slot, s.Snapshot.Xmax)
	if horizon != nil {
		now.point = horizon.Point
	}
	return err
}

// checkStream takes the place of checkLedger for a role without the ledger. It observes the stream, and adds that to a
// history which lives only in memory, in now.header.
func (a *Auditor) checkStream(ctx context.Context, nc *nats.Conn, now *facts) (err error) {
	if now.stream.Observed, err = reconcile.Observe(ctx, nc, a.Config); err != nil {
		return err
	}
	// Each check continues the header of the last one. If that still had the ledger, the history begins anew.
	if !a.last.hasLedger {
		now.header = a.last.header
	}
	now.stream.Before = now.header.History(ledger.IDOf(now.stream.Observed.Created))
	now.header.Observe(now.stream.Observed)
	return nil
}

// awaitWriters gives the transactions that were running at a moment a second to end. If they do, the next pass need
// not read their stretch of time again: see passStart. It returns the moment with the newest Xmin.
func awaitWriters(ctx context.Context, conn *pgx.Conn, m moment) (moment, error) {
	const (
		poll  = 50 * time.Millisecond
		polls = 20
	)
	for i := 0; i < polls && m.Xmin < m.Next; i++ {
		if err := servers.Pause(ctx, poll); err != nil {
			return m, err
		}
		if err := conn.QueryRow(ctx, `SELECT pg_snapshot_xmin(pg_current_snapshot())`).Scan(&m.Xmin); err != nil {
			return m, err
		}
	}
	return m, nil
}
