package evidence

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
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// PostgreSQL's counters are the record of what was read.
func TestAuditReadsOnlyNewRows(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := largeScene(t, `CREATE INDEX ON outbox (created_at)`)
	rowsRead := func() int {
		s.Stop()
		s.AwaitStatistics()
		n, err := strconv.Atoi(s.Text(`SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'outbox'`))
		s.Must(err)
		return n
	}
	before := rowsRead()
	s.Deliver(3, fixture.AuditOften, fixture.NoSweep)
	s.Must(s.Stream().DeleteMsg(t.Context(), largeRows+2))
	s.Relay.WaitLog("code=events_missing events=1")
	s.Stop()
	// The next leader finds the new row from the stored position. It reads the rows before that position only for a
	// margin of some seconds, but a further deletion makes it look up all deleted messages, however old they are.
	s.WriteUnpublished(1)
	s.Must(s.Stream().DeleteMsg(t.Context(), largeRows+1))
	s.Run(fixture.AuditOften, fixture.NoSweep)
	s.Relay.WaitLog("code=events_missing events=3")
	if read := rowsRead() - before; read == 0 || read >= largeRows {
		t.Errorf("%d rows were read, and the table has %d", read, largeRows)
	}
}

func TestSweepFindsWhatNoWindowHas(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := largeScene(t)
	s.CreatedAt = "NULL"
	s.WriteUnpublished(2)
	s.Run(fixture.AuditOften, "--audit-sweep-rate=100MB")
	s.Relay.WaitLog("code=events_missing events=2")

	const fix = "CREATE INDEX CONCURRENTLY"
	fixture.PasteStatement(t, s.World, harness.Answer(s.World, "doctor"), fix)
	if after := harness.Answer(s.World, "doctor"); strings.Contains(after, fix) {
		t.Errorf("doctor still asks for the index:\n%s", after)
	}
}

// A scan has no snapshot, and reads an updated row in both versions.
func TestRowUpdatedDuringAScanStaysStored(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := largeScene(t)
	s.Exec(`DELETE FROM outbox WHERE ` + fixture.WhereEvent(">", largeRows-20) + ` AND ` + fixture.WhereEvent("<", largeRows))
	s.Exec(`VACUUM outbox`) // the new versions go there
	cfg := slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}}
	conn := harness.Connect(t, s.World)
	state, err := slot.Inspect(t.Context(), conn, cfg)
	s.Must(err)
	tables, _, err := rowset.Readable(t.Context(), conn, cfg, state)
	s.Must(err)
	scan, err := rowset.NewScan(t.Context(), conn, tables)
	s.Must(err)
	defer scan.Close()
	_, err = scan.Next(t.Context(), conn, 10)
	s.Must(err)
	s.Exec(`ALTER TABLE outbox ALTER filler SET STORAGE PLAIN`)
	s.Exec(`UPDATE outbox SET payload = '{}', filler = repeat('y', 7500) WHERE ` + fixture.WhereEvent("<=", 3))
	if moved := s.Text(`SELECT count(*) FROM outbox WHERE payload = '{}' AND ctid > '(10,0)' AND ctid < $1::text::tid`,
		fmt.Sprintf("(%d,0)", largeRows)); moved != "3" {
		t.Fatalf("%s rows have moved into the rest of the scan", moved)
	}
	_, err = scan.Next(t.Context(), conn, largeRows)
	s.Must(err)

	var tally reconcile.Tally
	o := reconcile.Options{Config: servers.Config{Stream: s.StreamName, Slot: cfg}}
	s.Must(reconcile.Run(t.Context(), conn, s.NC, reconcile.Sweep(scan), o, func(ctx context.Context, c *reconcile.Comparison) (err error) {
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
		"by created_at":  {"now()", fixture.NoAudit},
		"without a time": {"NULL", fixture.AuditOften},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.Long(t)
			s := fixture.NewScene(t, harness.Config{Stream: harness.AsInterest})
			s.Exec(`ALTER TABLE outbox ALTER created_at DROP NOT NULL`)
			s.CreatedAt = c.createdAt
			for _, n := range []int{2, 4, 8} {
				deliverBeforeAudit(s, n)
				s.SealSegment()
			}
			s.Stop()
			s.Exec(`DELETE FROM outbox WHERE ` + fixture.WhereEvent(">", 1))
			s.Run(c.audit)
			s.Deliver(1)
			awaitEntries(s, 2+8+1) // one row needs the first segment, and the newest stays
			s.WriteUnpublished(1)
			s.Expect(3, fixture.Reply{"expired": 2, "missing": 1, "unknown": 0}, "verify")
		})
	}
}

// outlastSegments gives the leader enough passes and newer segments to let every older segment expire.
func outlastSegments(s *fixture.Scene, table string) {
	s.T.Helper()
	for range ledger.UnseenPasses + 1 {
		auditNewRow(s, table)
		s.SealSegment()
	}
	auditNewRow(s, table)
}

// No query on the table sees the rows of a partition that retention has half detached, and may attach again.
func TestHalfDetachedPartitionKeepsItsReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := twoPartitions(t)
	deliverBeforeAudit(s, 3)
	s.SealSegment()
	fixture.HalfDetach(t, s.World, "half")
	s.CreatedAt = "now()"
	outlastSegments(s, "outbox")
	awaitEntries(s, s.Written)
	s.Expect(0, fixture.Reply{"rows_missing": 0, "rows_unknown": 0, "partitions": []string{"public.half"}}, "outbox", "prune", "--older-than=7d")
	s.Deliver(1)
	awaitEntries(s, s.Written-3)
}

// The ledger begins while rows that were delivered without receipts are out of sight, so it cannot list them.
func TestHalfDetachedPartitionWithoutReceiptsIsUnknown(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, beginLedger := range map[string]func(*fixture.Scene){
		"the audit": func(s *fixture.Scene) { auditNewRow(s, "outbox") },
		"a repair":  func(s *fixture.Scene) { s.Repairs(0) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := twoPartitions(t)
			_, as := fixture.LeastRole(t, s.World)
			s.DeliverUnrecorded(3, as)
			s.Stop()
			fixture.HalfDetach(t, s.World, "half")
			s.CreatedAt = "now()"
			beginLedger(s)
			s.Run()
			s.Expect(0, fixture.Reply{"rows_missing": 0, "rows_unknown": 3, "partitions_busy": []string{"public.half"}}, "outbox", "prune", "--older-than=7d")

			before := s.LastSequence()
			s.WriteUnpublished(1)
			s.Expect(3, fixture.Reply{"sent": 1}, "repair", "--yes")
			if sent := s.LastSequence() - before; sent != 1 {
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
	deliverBeforeAudit(s, 3)
	s.SealSegment()
	s.Exec(`DELETE FROM outbox`)
	s.CreatedAt = "now()"
	outlastSegments(s, "outbox")
	awaitEntries(s, s.Written-3)
}

// A table can join the slot beside a leader that does not list it. The ledger has that table's earlier rows from then on.
func TestUnlistedTableKeepsItsEntries(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.SceneOf(t, fixture.BesideBilling(t, ""))
	s.CreatedAt = "now() - interval '2 h'"
	s.WriteTo("billing.outbox", "a", 3)
	s.CreatedAt = "now()"
	auditNewRow(s, "orders.outbox")
	s.MustDo("slot", "create", fixture.WithBilling)
	s.SealSegment()
	s.Exec(`DELETE FROM orders.outbox`)
	outlastSegments(s, "orders.outbox")
	s.Expect(0, fixture.Reply{"earlier": 3, "missing": 0, "unknown": 0}, "verify", fixture.WithBilling)
}

// The audit looks for an old event's deleted message beside the new rows. The proxy's count is the record of what it has read.
func TestAuditReadsNoMessagesBetweenAnOldRowAndNewOnes(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const between = 20_000
	s := largeScene(t, `CREATE INDEX ON outbox (created_at)`)
	for range between {
		_, err := s.JS.PublishAsync(s.Subject("other"), nil, jetstream.WithStallWait(sandbox.Stretch(harness.Limit)))
		s.Must(err)
	}
	<-s.JS.PublishAsyncComplete()
	s.Deliver(1, fixture.AuditOften, fixture.NoSweep)
	s.Await(fmt.Sprintf(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'position' AND (value->>'sequence')::int > %d)`, between+largeRows))
	var read atomic.Int64
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if m.Subject == s.Subject("other") {
			read.Add(1)
		}
		return sandbox.Forward
	})
	s.Must(s.Stream().DeleteMsg(t.Context(), 2))
	s.Relay.WaitLog("code=events_missing events=1")
	if n := read.Load(); n >= between {
		t.Errorf("%d messages were read between the old event and the new one", n)
	}
}

// The new rows say nothing about an old one that a slow sweep has yet to read.
func TestNothingIsVerifiedWhileASweepIsOwed(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := largeScene(t, `CREATE INDEX ON outbox (created_at)`)
	s.CreatedAt = "now() - interval '2 h'"
	s.WriteUnpublished(1)
	s.CreatedAt = "now()"
	s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`)
	s.Deliver(1, fixture.AuditOften, "--audit-sweep-rate=1kB")
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit')`)
	if summary := s.Text(`SELECT value::text FROM relay_state.slots WHERE section = 'audit'`); strings.Contains(summary, `"verified_at": "`) {
		t.Errorf("an event is missing, and the audit says %s", summary)
	}
}
