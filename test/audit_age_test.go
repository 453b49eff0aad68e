package test

import (
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// dropClaims lets the receipts of five pruned events expire, and then deletes their claim, as release 0.4.0 did in the end.
func (s *scene) dropClaims() {
	s.t.Helper()
	s.deliverBeforeAudit(5)
	s.sealSegment()
	s.Exec(`DELETE FROM outbox`)
	s.deliver(1)
	s.sealSegment()
	s.awaitEntries(1)
	s.stop()
	s.Exec(`DELETE FROM relay_state.ledger WHERE last_seq = 5`)
	s.Exec(`UPDATE relay_state.slots SET value = value - 'claims_checked', written_by = pg_current_xact_id() WHERE section = 'position'`)
}

func TestExpiredReceiptsAreNoRollback(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, nil)
	s := newScene(t, harness.Config{Postgres: pg})
	s.dropClaims()
	// Only a slot that has changed is saved. Otherwise it sends the events again after the restart, and they get new receipts.
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, s.Slot)
	stopPostgres(t, pg, sandbox.Fast)
	startPostgres(t, pg, s.World)
	s.expect(0, reply{"rolled_back": 0}, "verify")
	s.auditNewRow("outbox")
	s.await(`EXISTS (SELECT FROM relay_state.ledger WHERE first_seq = 1 AND last_seq = 5)`)
	if log := s.relay.Log(); strings.Contains(log, "events_rolled_back") {
		t.Errorf("pruned events are reported as rolled back:\n%s", log)
	}
}

// No sweep is due: the audit is off, as it would be for a day after its last sweep.
func TestLeaderClosesTheHolesOfDroppedClaims(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: limitMessages(1)})
	s.dropClaims()
	s.run(noAudit)
	s.await(`EXISTS (SELECT FROM relay_state.ledger WHERE first_seq = 1 AND last_seq = 5)`)
	s.loseSlot(3)
	s.repairs(3)
}

// ledgerRowsRead returns PostgreSQL's count. It lags by the check that is running, whose connection is still open.
func (s *scene) ledgerRowsRead() int {
	s.t.Helper()
	n, err := strconv.Atoi(s.text(`SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relid = 'relay_state.ledger'::regclass`))
	s.must(err)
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
	s.deliver(1, auditOften)
	s.sealSegment()
	s.stop()
	// The copies have no chunks. They count as sealed by a future transaction, so that the sweep does not revise each of them.
	s.Exec(`INSERT INTO relay_state.ledger SELECT slot, id - i, version, acked, stream, first_seq, last_seq, baseline,
			convert_to((convert_from(entries, 'UTF8')::jsonb || jsonb_build_object('after', i - id - 1, 'through', i - id, 'stream', 1,
				'sealed_by', 1::bigint << 60))::text, 'UTF8')
		FROM (SELECT * FROM relay_state.ledger ORDER BY id LIMIT 1) AS newest, generate_series(1, $1::int) AS i`, segments)
	s.Exec(`SELECT setval(pg_get_serial_sequence('relay_state.ledger', 'id'), -min(id)) FROM relay_state.ledger`)
	s.Exec(`INSERT INTO relay_state.ledger (slot, version, acked, stream, first_seq, last_seq, baseline, entries)
		SELECT $1, 1, false, 0, 0, 0, '', '' FROM generate_series(1, 500)`, s.Slot)
	s.Exec(`ANALYZE relay_state.ledger`)
	s.deliver(1, auditOften, "--audit-sweep-rate=1GB")
	s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'position' AND value -> 'signs' = value -> 'swept')`)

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
		return s.ledgerRowsRead(), int(connections.Load())
	}
	// The last pass is repeated until PostgreSQL's statistics have the insert.
	s.await(`(SELECT n_tup_ins = $1 FROM pg_stat_user_tables WHERE relname = 'outbox')`, s.written)
	// The connections that have read the whole ledger so far may report that only when they end.
	s.stop()
	s.reconnect()
	s.awaitStatistics()
	s.run(auditOften, "--audit-sweep-rate=1GB")
	before, first := rowsAfter(4)
	after, last := rowsAfter(checks)
	t.Logf("%d rows in %d checks", after-before, last-first)
	if after == before || after-before > mostRows*(last-first) {
		t.Errorf("%d checks have read %d rows of the ledger", last-first, after-before)
	}

	// It still sees an erasure: the leader compares all rows, and writes their receipts again.
	// A pass over the new rows runs beside that, so their receipts can be written twice.
	s.Exec(`TRUNCATE relay_state.ledger`)
	s.await(`(SELECT coalesce(sum(length(entries) / $1), 0) >= $2 FROM relay_state.ledger WHERE id > 0)`, ledger.EntryBytes, s.written)
}

// A sweep connects to NATS between reading the rows and comparing them, and a rewrite of the table at that moment fails it.
func TestSweepsThatKeepFailingAreReported(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := largeScene(t)                                                             // without an index the sweep is a scan, which a rewrite ends
	s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`) // a sweep is due
	var rewriting sync.Mutex
	rewriter := connect(t, s.World)
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		rewriting.Lock()
		defer rewriting.Unlock()
		if m.Op == "CONNECT" && rewriter != nil {
			_, _ = rewriter.Exec(t.Context(), `VACUUM FULL outbox`) // without it the warning below does not come
		}
		return sandbox.Forward
	})
	s.deliver(1, auditOften, "--audit-sweep-rate=1GB", "--listen=127.0.0.1:0")
	// The pause after a failed sweep is ten times the sweep's duration, so a stall of the machine counts tenfold.
	sandbox.WaitFor(t, 10*harness.Limit, "the audit warns", func() (bool, error) {
		return strings.Contains(s.relay.Log(), "the audit fails, trying again"), nil
	})
	s.awaitPage("/metrics", "relay_audit_stale 1")
	s.awaitPage("/", "sweeps keep failing")

	rewriting.Lock()
	rewriter = nil
	rewriting.Unlock()
	s.awaitPage("/metrics", "relay_audit_stale 0")
}

// With local times in created_at, a pass searches the wrong hours, and does not read the new rows.
func TestVerifiedTimeAdvancesOnlyWhereNewRowsAreRead(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for zone, advances := range map[string]bool{"UTC": true, "America/New_York": false, "Asia/Kathmandu": false} {
		t.Run(zone, func(t *testing.T) {
			t.Parallel()
			s := largeScene(t, `ALTER TABLE outbox ALTER created_at TYPE timestamp`, `CREATE INDEX ON outbox (created_at)`)
			s.createdAt = "now() AT TIME ZONE '" + zone + "'"
			s.deliver(1, auditOften, noSweep)
			since := s.text(`now()`)
			// The verified time stays before the start of any transaction that is still running, in whatever database.
			s.await(`pg_snapshot_xmin(pg_current_snapshot()) > $1::text::xid8`, s.text(`pg_current_xact_id()`))
			s.auditNewRow("outbox")
			s.auditNewRow("outbox")
			verified := `EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit' AND (value ->> 'verified_at')::timestamptz > $1::text::timestamptz)`
			if advances {
				s.await(verified, since)
			} else if s.text(verified, since) == "true" {
				t.Errorf("the audit says %s", s.text(`SELECT value FROM relay_state.slots WHERE section = 'audit'`))
			}
		})
	}
}
