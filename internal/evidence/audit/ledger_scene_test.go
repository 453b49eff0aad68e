package audit

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// ledgerScene has the tables first and last, a ledger and a stream. Its slot is gone, so no comparison waits for it.
// The test takes the steps of the audit itself.
type ledgerScene struct {
	*Auditor
	t    *testing.T
	ctx  context.Context
	conn *pgx.Conn
	nc   *nats.Conn
	js   jetstream.JetStream
}

// leftover is a partition of the last table that retention has detached.
const leftover = `CREATE TABLE leftover (); COMMENT ON TABLE leftover IS '` + rowset.Detaching + `: public.last leftover'`

func newLedgerScene(t *testing.T) *ledgerScene {
	t.Helper()
	s := &ledgerScene{t: t, ctx: sandbox.Patient(t)}
	url := sandbox.Database(t)
	var err error
	s.conn, err = pgx.Connect(s.ctx, url)
	s.must(err)
	t.Cleanup(func() { _ = s.conn.Close(context.Background()) })
	s.nc, err = nats.Connect(sandbox.JetStream(t).URL(), nats.Timeout(sandbox.Patience))
	s.must(err)
	t.Cleanup(s.nc.Close)
	s.js, err = jetstream.New(s.nc, jetstream.WithDefaultTimeout(sandbox.Patience))
	s.must(err)

	name := sandbox.Name(t)
	tables := []outbox.Table{{Schema: "public", Name: "first"}, {Schema: "public", Name: "last"}}
	s.Auditor = &Auditor{Log: sandbox.Logger(t), Config: servers.Config{
		Database: s.conn.Config(), DatabaseURL: url, DatabaseGiven: true,
		Slot: slot.Config{Slot: name, Publication: name, Tables: tables}, Stream: name,
	}}
	s.exec(`CREATE TABLE first (id uuid, topic text, payload jsonb, created_at timestamptz);
		CREATE TABLE last (LIKE first) PARTITION BY RANGE (created_at);
		CREATE TABLE rest PARTITION OF last DEFAULT`)
	_, err = slot.Create(s.ctx, s.conn.Config(), s.Slot, slot.CreateOptions{})
	s.must(err)
	// The walsender that has created the slot may still hold it.
	sandbox.WaitFor(t, sandbox.Patience, "the slot is dropped", func() (bool, error) {
		_, err := s.conn.Exec(s.ctx, `SELECT pg_drop_replication_slot($1)`, name)
		return err == nil, err
	})
	s.must(state.Ensure(s.ctx, s.conn, name))
	t.Cleanup(func() { _ = s.js.DeleteStream(context.Background(), name) })
	return s
}

func (s *ledgerScene) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *ledgerScene) exec(sql string, args ...any) {
	s.t.Helper()
	_, err := s.conn.Exec(s.ctx, sql, args...)
	s.must(err)
}

func (s *ledgerScene) text(sql string, args ...any) (text string) {
	s.t.Helper()
	s.must(s.conn.QueryRow(s.ctx, `SELECT coalesce((`+sql+`)::text, '')`, args...).Scan(&text))
	return text
}

func (s *ledgerScene) ledger() ledger.Ledger { return ledger.Ledger{Conn: s.conn, Slot: s.Slot.Slot} }

// reset begins a case: tables and stream are empty, the ledger has only the baselines, and the audit knows nothing.
func (s *ledgerScene) reset() {
	s.t.Helper()
	s.exec(`DELETE FROM first; DELETE FROM last; DELETE FROM relay_state.ledger; DELETE FROM relay_state.slots;
		DROP TABLE IF EXISTS leftover;
		ALTER TABLE relay_state.ledger DROP CONSTRAINT IF EXISTS refusal;
		ALTER TABLE relay_state.slots DROP CONSTRAINT IF EXISTS refusal`)
	if err := s.js.DeleteStream(s.ctx, s.Stream); !errors.Is(err, jetstream.ErrStreamNotFound) { // as in the first case
		s.must(err)
	}
	_, err := s.js.CreateStream(s.ctx, jetstream.StreamConfig{
		Name: s.Stream, Subjects: []string{s.Stream}, Retention: jetstream.WorkQueuePolicy,
		Storage: jetstream.MemoryStorage,
	})
	s.must(err)
	s.must(s.ledger().Update(s.ctx, false, func(h *ledger.Header) error {
		*h = ledger.Header{}
		return s.ledger().Append(s.ctx, ledger.Chunk{Baseline: "public.first"}, ledger.Chunk{Baseline: "public.last"})
	}))
	s.term = term{}
}

func rowID(n int64) string { return fmt.Sprintf("00000000-0000-7000-8000-%012d", n) }

// insert writes a row whose id and created_at, in Unix microseconds, are n.
func (s *ledgerScene) insert(table string, n int64) {
	s.t.Helper()
	s.exec(`INSERT INTO `+table+` VALUES ($1, 'a', '1', $2)`, rowID(n), time.UnixMicro(n))
}

// look returns the facts of a check. The transactions of other tests do not count as running.
func (s *ledgerScene) look() *facts {
	s.t.Helper()
	now := &facts{view: &ledger.View{}, hasLedger: true}
	catalog, err := slot.Inspect(s.ctx, s.conn, s.Slot)
	s.must(err)
	s.must(s.checkTables(s.ctx, s.conn, catalog, now))
	s.must(s.ledger().Refresh(s.ctx, now.view))
	now.header, err = s.ledger().Header(s.ctx, true)
	s.must(err)
	now.stream.Observed, err = reconcile.Observe(s.ctx, s.nc, s.Config)
	s.must(err)
	now.stream.Observed.DuplicateWindow = 0
	now.moment, err = currentMoment(s.ctx, s.conn)
	s.must(err)
	now.Xmin = now.Next
	return now
}

// addReceipts appends a chunk with receipts for rows as insert writes them. Their sequences are their numbers, too.
func (s *ledgerScene) addReceipts(of ledger.StreamID, rows ...int64) {
	s.t.Helper()
	c := ledger.Chunk{Stream: of, Acked: true}
	for _, n := range rows {
		c.Add(ledger.Entry{Key: stream.KeyOf(rowID(n)), Kind: ledger.Receipt, Sequence: uint64(n)}, n)
		c.Range = c.With(uint64(n))
	}
	s.must(s.ledger().Write(s.ctx, c))
}

// addSegments adds a segment for each list of rows. Each is of another stream, which ends the one before it.
func (s *ledgerScene) addSegments(segments ...[]int64) ledger.Index {
	s.t.Helper()
	for i, rows := range segments {
		s.addReceipts(ledger.StreamID(i+1), rows...)
	}
	s.must(s.ledger().Write(s.ctx, ledger.Chunk{Stream: -1}))
	var view ledger.View
	s.must(s.ledger().Refresh(s.ctx, &view))
	return view.Index
}

// hasEntry reports whether the ledger's table has an entry for a row.
func (s *ledgerScene) hasEntry(n int64) bool {
	s.t.Helper()
	key := stream.KeyOf(rowID(n))
	return s.text(`EXISTS (SELECT FROM relay_state.ledger WHERE slot = $1 AND position($2::bytea IN entries) > 0)`,
		s.Slot.Slot, key[:]) == "true"
}

// compare runs a comparison. progress may be nil.
func (s *ledgerScene) compare(
	selected reconcile.Selection, progress rowset.Progress, do func(context.Context, *reconcile.Comparison) error,
) error {
	return reconcile.Run(s.ctx, s.conn, s.nc, selected, reconcile.Options{Config: s.Config, Progress: progress}, do)
}

// scan selects all rows, without a snapshot.
func (s *ledgerScene) scan() reconcile.Selection {
	s.t.Helper()
	scan, err := rowset.NewScan(s.ctx, s.conn, s.look().plainTables())
	s.must(err)
	s.t.Cleanup(scan.Close)
	for !scan.Done() {
		_, err := scan.Next(s.ctx, s.conn, mostPiece)
		s.must(err)
	}
	return reconcile.Sweep(scan)
}
