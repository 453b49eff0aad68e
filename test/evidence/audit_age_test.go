package evidence

import (
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// dropClaims lets the receipts of five pruned events expire, and then deletes their claim, as release 0.4.0 did in the end.
func dropClaims(s *fixture.Scene) {
	s.T.Helper()
	deliverBeforeAudit(s, 5)
	s.SealSegment()
	s.Exec(`DELETE FROM outbox`)
	s.Deliver(1)
	s.SealSegment()
	awaitEntries(s, 1)
	s.Stop()
	s.Exec(`DELETE FROM relay_state.ledger WHERE last_seq = 5`)
	s.Exec(`UPDATE relay_state.slots SET value = value - 'claims_checked', written_by = pg_current_xact_id() WHERE section = 'position'`)
}

func TestExpiredReceiptsAreNoRollback(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil)
	s := fixture.NewScene(t, harness.Config{Postgres: pg})
	dropClaims(s)
	// Only a slot that has changed is saved. Otherwise it sends the events again after the restart, and they get new receipts.
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, s.Slot)
	harness.StopPostgres(t, pg, sandbox.Fast)
	harness.StartPostgres(t, pg, s.World)
	s.Expect(0, fixture.Reply{"rolled_back": 0}, "verify")
	auditNewRow(s, "outbox")
	s.Await(`EXISTS (SELECT FROM relay_state.ledger WHERE first_seq = 1 AND last_seq = 5)`)
	if log := s.Relay.Log(); strings.Contains(log, "events_rolled_back") {
		t.Errorf("pruned events are reported as rolled back:\n%s", log)
	}
}

// No sweep is due: the audit is off, as it would be for a day after its last sweep.
func TestLeaderClosesTheHolesOfDroppedClaims(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.LimitMessages(1)})
	dropClaims(s)
	s.Run(fixture.NoAudit)
	s.Await(`EXISTS (SELECT FROM relay_state.ledger WHERE first_seq = 1 AND last_seq = 5)`)
	s.LoseSlot(3)
	s.Repairs(3)
}

// ledgerRowsRead returns PostgreSQL's count. It lags by the check that is running, whose connection is still open.
func ledgerRowsRead(s *fixture.Scene) int {
	s.T.Helper()
	n, err := strconv.Atoi(s.Text(`SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relid = 'relay_state.ledger'::regclass`))
	s.Must(err)
	return n
}

// Three months at one event a second leave 15 400 segments, and the tail is nearly full. At six checks a minute, 16 rows a check
// are fewer than 100 a minute.
func TestIdleCheckDoesNotReadAnOldLedger(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	const checks, mostRows = 10, 16
	segments := sandbox.Scale(2_000, 15_400)
	s := largeScene(t, `CREATE INDEX ON outbox (created_at)`)
	s.Deliver(1, fixture.AuditOften)
	s.SealSegment()
	s.Stop()
	// The copies have no chunks. They count as sealed by a future transaction, so that the sweep does not revise each of them.
	s.Exec(`INSERT INTO relay_state.ledger SELECT slot, id - i, version, acked, stream, first_seq, last_seq, baseline,
			convert_to((convert_from(entries, 'UTF8')::jsonb || jsonb_build_object('after', i - id - 1, 'through', i - id, 'stream', 1,
				'sealed_by', 1::bigint << 60))::text, 'UTF8')
		FROM (SELECT * FROM relay_state.ledger ORDER BY id LIMIT 1) AS newest, generate_series(1, $1::int) AS i`, segments)
	s.Exec(`SELECT setval(pg_get_serial_sequence('relay_state.ledger', 'id'), -min(id)) FROM relay_state.ledger`)
	s.Exec(`INSERT INTO relay_state.ledger (slot, version, acked, stream, first_seq, last_seq, baseline, entries)
		SELECT $1, 1, false, 0, 0, 0, '', '' FROM generate_series(1, 500)`, s.Slot)
	s.Exec(`ANALYZE relay_state.ledger`)
	s.Deliver(1, fixture.AuditOften, "--audit-sweep-rate=1GB")
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'position' AND value -> 'signs' = value -> 'swept')`)

	var connections atomic.Int64 // each check has its own
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if m.Op == "CONNECT" {
			connections.Add(1)
		}
		return sandbox.Forward
	})
	rowsAfter := func(n int64) (rows, done int) {
		n += connections.Load()
		sandbox.WaitFor(t, harness.Limit, "further checks", func() (bool, error) { return connections.Load() >= n, nil })
		return ledgerRowsRead(s), int(connections.Load())
	}
	// The last pass is repeated until PostgreSQL's statistics have the insert.
	s.Await(`(SELECT n_tup_ins = $1 FROM pg_stat_user_tables WHERE relname = 'outbox')`, s.Written)
	// The connections that have read the whole ledger so far may report that only when they end.
	s.Stop()
	reconnect(s)
	s.AwaitStatistics()
	s.Run(fixture.AuditOften, "--audit-sweep-rate=1GB")
	before, first := rowsAfter(4)
	after, last := rowsAfter(checks)
	t.Logf("%d rows in %d checks", after-before, last-first)
	if after == before || after-before > mostRows*(last-first) {
		t.Errorf("%d checks have read %d rows of the ledger", last-first, after-before)
	}

	// It still sees an erasure: the leader compares all rows, and writes their receipts again.
	// A pass over the new rows runs beside that, so their receipts can be written twice.
	s.Exec(`TRUNCATE relay_state.ledger`)
	s.Await(`(SELECT coalesce(sum(length(entries) / $1), 0) >= $2 FROM relay_state.ledger WHERE id > 0)`, ledger.EntryBytes, s.Written)
}

// A sweep connects to NATS between reading the rows and comparing them, and a rewrite of the table at that moment fails it.
func TestSweepsThatKeepFailingAreReported(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := largeScene(t)                                                             // without an index the sweep is a scan, which a rewrite ends
	s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`) // a sweep is due
	var rewriting sync.Mutex
	rewriter := harness.Connect(t, s.World)
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		rewriting.Lock()
		defer rewriting.Unlock()
		if m.Op == "CONNECT" && rewriter != nil {
			_, _ = rewriter.Exec(t.Context(), `VACUUM FULL outbox`) // without it the warning below does not come
		}
		return sandbox.Forward
	})
	s.Deliver(1, fixture.AuditOften, "--audit-sweep-rate=1GB", "--listen=127.0.0.1:0")
	// The pause after a failed sweep is ten times the sweep's duration, so a stall of the machine counts tenfold.
	sandbox.WaitFor(t, 10*harness.Limit, "the audit warns", func() (bool, error) {
		return strings.Contains(s.Relay.Log(), "the audit fails, trying again"), nil
	})
	awaitPage(s, "/metrics", "relay_audit_stale 1")
	awaitPage(s, "/", "sweeps keep failing")

	rewriting.Lock()
	rewriter = nil
	rewriting.Unlock()
	awaitPage(s, "/metrics", "relay_audit_stale 0")
}

// With local times in created_at, a pass searches the wrong hours, and does not read the new rows.
func TestVerifiedTimeAdvancesOnlyWhereNewRowsAreRead(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for zone, advances := range map[string]bool{"UTC": true, "America/New_York": false, "Asia/Kathmandu": false} {
		t.Run(zone, func(t *testing.T) {
			t.Parallel()
			s := largeScene(t, `ALTER TABLE outbox ALTER created_at TYPE timestamp`, `CREATE INDEX ON outbox (created_at)`)
			s.CreatedAt = "now() AT TIME ZONE '" + zone + "'"
			s.Deliver(1, fixture.AuditOften, fixture.NoSweep)
			since := s.Text(`now()`)
			// The verified time stays before the start of any transaction that is still running, in whatever database.
			s.Await(`pg_snapshot_xmin(pg_current_snapshot()) > $1::text::xid8`, s.Text(`pg_current_xact_id()`))
			auditNewRow(s, "outbox")
			auditNewRow(s, "outbox")
			verified := `EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit' AND (value ->> 'verified_at')::timestamptz > $1::text::timestamptz)`
			if advances {
				s.Await(verified, since)
			} else if s.Text(verified, since) == "true" {
				t.Errorf("the audit says %s", s.Text(`SELECT value FROM relay_state.slots WHERE section = 'audit'`))
			}
		})
	}
}
