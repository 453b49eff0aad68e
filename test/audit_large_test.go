package test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

// PostgreSQL's counters are the record of what was read.
func TestAuditReadsOnlyNewRows(t *testing.T) {
	t.Parallel()
	s := largeScene(t, `CREATE INDEX ON outbox (created_at)`)
	rowsRead := func() int {
		s.stop()
		s.awaitStatistics()
		n, err := strconv.Atoi(s.text(`SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'outbox'`))
		s.must(err)
		return n
	}
	before := rowsRead()
	s.deliver(3, auditOften, noSweep)
	s.must(s.Stream().DeleteMsg(t.Context(), largeRows+2))
	s.relay.WaitLog("code=events_missing events=1")
	s.stop()
	// The next leader finds the new row from the stored position. It reads the rows before that position only for a
	// margin of some seconds, but a further deletion makes it look up all deleted messages, however old they are.
	s.writeUnpublished(1)
	s.must(s.Stream().DeleteMsg(t.Context(), largeRows+1))
	s.run(auditOften, noSweep)
	s.relay.WaitLog("code=events_missing events=3")
	if read := rowsRead() - before; read == 0 || read >= largeRows {
		t.Errorf("%d rows were read, and the table has %d", read, largeRows)
	}
}

func TestSweepFindsWhatNoWindowHas(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := largeScene(t)
	s.createdAt = "NULL"
	s.writeUnpublished(2)
	s.run(auditOften, "--audit-sweep-rate=100MB")
	s.relay.WaitLog("code=events_missing events=2")

	const fix = "CREATE INDEX CONCURRENTLY"
	pasteStatement(t, s.World, answer(s.World, "doctor"), fix)
	if after := answer(s.World, "doctor"); strings.Contains(after, fix) {
		t.Errorf("doctor still asks for the index:\n%s", after)
	}
}

// A scan has no snapshot, and reads an updated row in both versions.
func TestRowUpdatedDuringAScanStaysStored(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := largeScene(t)
	s.Exec(`DELETE FROM outbox WHERE ` + whereEvent(">", largeRows-20) + ` AND ` + whereEvent("<", largeRows))
	s.Exec(`VACUUM outbox`) // the new versions go there
	cfg := slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}}
	conn := connect(t, s.World)
	state, err := slot.Inspect(t.Context(), conn, cfg)
	s.must(err)
	tables, _, err := rowset.Readable(t.Context(), conn, cfg, state)
	s.must(err)
	scan, err := rowset.NewScan(t.Context(), conn, tables)
	s.must(err)
	defer scan.Close()
	_, err = scan.Next(t.Context(), conn, 10)
	s.must(err)
	s.Exec(`ALTER TABLE outbox ALTER filler SET STORAGE PLAIN`)
	s.Exec(`UPDATE outbox SET payload = '{}', filler = repeat('y', 7500) WHERE ` + whereEvent("<=", 3))
	if moved := s.text(`SELECT count(*) FROM outbox WHERE payload = '{}' AND ctid > '(10,0)' AND ctid < $1::text::tid`,
		fmt.Sprintf("(%d,0)", largeRows)); moved != "3" {
		t.Fatalf("%s rows have moved into the rest of the scan", moved)
	}
	_, err = scan.Next(t.Context(), conn, largeRows)
	s.must(err)

	var tally reconcile.Tally
	o := reconcile.Options{Config: servers.Config{Stream: s.StreamName, Slot: cfg}}
	s.must(reconcile.Run(t.Context(), conn, s.NC, reconcile.Sweep(scan), o, func(ctx context.Context, c *reconcile.Comparison) (err error) {
		tally, err = c.WriteLedger(ctx)
		return err
	}))
	if want := ([verdict.Kinds]uint64{verdict.Stored: largeRows - 19}); tally.Counts != want {
		t.Errorf("got verdicts %v, want %v", tally.Counts, want)
	}
}

func TestLedgerExpiresWithTheRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ createdAt, audit string }{
		"by created_at":  {"now()", noAudit},
		"without a time": {"NULL", auditOften},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.Long(t)
			s := newScene(t, harness.Config{Stream: asInterest})
			s.Exec(`ALTER TABLE outbox ALTER created_at DROP NOT NULL`)
			s.createdAt = c.createdAt
			for _, n := range []int{2, 4, 8} {
				s.deliverBeforeAudit(n)
				s.sealSegment()
			}
			s.stop()
			s.Exec(`DELETE FROM outbox WHERE ` + whereEvent(">", 1))
			s.run(c.audit)
			s.deliver(1)
			s.awaitEntries(2 + 8 + 1) // one row needs the first segment, and the newest stays
			s.writeUnpublished(1)
			s.expect(3, reply{"expired": 2, "missing": 1, "unknown": 0}, "verify")
		})
	}
}

// outlastSegments gives the leader enough passes and newer segments to let every older segment expire.
func (s *scene) outlastSegments(table string) {
	s.t.Helper()
	for range ledger.UnseenPasses + 1 {
		s.auditNewRow(table)
		s.sealSegment()
	}
	s.auditNewRow(table)
}

// No query on the table sees the rows of a partition that retention has half detached, and may attach again.
func TestHalfDetachedPartitionKeepsItsReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := twoPartitions(t)
	s.deliverBeforeAudit(3)
	s.sealSegment()
	halfDetach(t, s.World, "half")
	s.createdAt = "now()"
	s.outlastSegments("outbox")
	s.awaitEntries(s.written)
	s.expect(0, reply{"rows_missing": 0, "rows_unknown": 0, "partitions": []string{"public.half"}}, "outbox", "prune", "--older-than=7d")
	s.deliver(1)
	s.awaitEntries(s.written - 3)
}

// The ledger begins while rows that were delivered without receipts are out of sight, so it cannot list them.
func TestHalfDetachedPartitionWithoutReceiptsIsUnknown(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, beginLedger := range map[string]func(*scene){
		"the audit": func(s *scene) { s.auditNewRow("outbox") },
		"a repair":  func(s *scene) { s.repairs(0) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := twoPartitions(t)
			_, as := leastRole(t, s.World)
			s.deliverUnrecorded(3, as)
			s.stop()
			halfDetach(t, s.World, "half")
			s.createdAt = "now()"
			beginLedger(s)
			s.run()
			s.expect(0, reply{"rows_missing": 0, "rows_unknown": 3, "partitions_busy": []string{"public.half"}}, "outbox", "prune", "--older-than=7d")

			before := s.lastSequence()
			s.writeUnpublished(1)
			s.expect(3, reply{"sent": 1}, "repair", "--yes")
			if sent := s.lastSequence() - before; sent != 1 {
				t.Errorf("the repair has stored %d messages, want only the new event's", sent)
			}
		})
	}
}

// The operator has attached a partition again that retention had detached. Its comment stays.
func TestReattachedPartitionLetsTheLedgerExpire(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := twoPartitions(t)
	s.Exec(`COMMENT ON TABLE half IS '` + rowset.Detaching + `: public.outbox half'`)
	s.deliverBeforeAudit(3)
	s.sealSegment()
	s.Exec(`DELETE FROM outbox`)
	s.createdAt = "now()"
	s.outlastSegments("outbox")
	s.awaitEntries(s.written - 3)
}

// A table can join the slot beside a leader that does not list it. The ledger has that table's earlier rows from then on.
func TestUnlistedTableKeepsItsEntries(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := sceneOf(t, besideBilling(t, ""))
	s.createdAt = "now() - interval '2 h'"
	s.writeTo("billing.outbox", "a", 3)
	s.createdAt = "now()"
	s.auditNewRow("orders.outbox")
	s.MustDo("slot", "create", withBilling)
	s.sealSegment()
	s.Exec(`DELETE FROM orders.outbox`)
	s.outlastSegments("orders.outbox")
	s.expect(0, reply{"earlier": 3, "missing": 0, "unknown": 0}, "verify", withBilling)
}

// The audit looks for an old event's deleted message beside the new rows. The proxy's count is the record of what it has read.
func TestAuditReadsNoMessagesBetweenAnOldRowAndNewOnes(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const between = 20_000
	s := largeScene(t, `CREATE INDEX ON outbox (created_at)`)
	for range between {
		_, err := s.JS.PublishAsync(s.Subject("other"), nil, jetstream.WithStallWait(sandbox.Stretch(harness.Limit)))
		s.must(err)
	}
	<-s.JS.PublishAsyncComplete()
	s.deliver(1, auditOften, noSweep)
	s.await(fmt.Sprintf(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'position' AND (value->>'sequence')::int > %d)`, between+largeRows))
	var read atomic.Int64
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if m.Subject == s.Subject("other") {
			read.Add(1)
		}
		return sandbox.Forward
	})
	s.must(s.Stream().DeleteMsg(t.Context(), 2))
	s.relay.WaitLog("code=events_missing events=1")
	if n := read.Load(); n >= between {
		t.Errorf("%d messages were read between the old event and the new one", n)
	}
}

// The new rows say nothing about an old one that a slow sweep has yet to read.
func TestNothingIsVerifiedWhileASweepIsOwed(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := largeScene(t, `CREATE INDEX ON outbox (created_at)`)
	s.createdAt = "now() - interval '2 h'"
	s.writeUnpublished(1)
	s.createdAt = "now()"
	s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`)
	s.deliver(1, auditOften, "--audit-sweep-rate=1kB")
	s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit')`)
	if summary := s.text(`SELECT value::text FROM relay_state.slots WHERE section = 'audit'`); strings.Contains(summary, `"verified_at": "`) {
		t.Errorf("an event is missing, and the audit says %s", summary)
	}
}
