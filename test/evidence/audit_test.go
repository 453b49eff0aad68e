package evidence

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func TestAuditFindsMissingEvents(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(*fixture.Scene){
		"attached long after the commit": func(s *fixture.Scene) {
			s.Exec(`ALTER TABLE outbox ATTACH PARTITION archive FOR VALUES IN ('c')`)
		},
		"unpublished": func(s *fixture.Scene) { s.WriteUnpublished(2) },
		"purged":      func(s *fixture.Scene) { s.Must(s.Stream().Purge(s.T.Context(), jetstream.WithPurgeKeep(3))) },
		"deleted": func(s *fixture.Scene) {
			s.Must(s.Stream().DeleteMsg(s.T.Context(), 2))
			s.Must(s.Stream().DeleteMsg(s.T.Context(), 4))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "unpublished" {
				sandbox.Raced(t)
			}
			s := fixture.NewScene(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.MaxAge = time.Hour }, DDL: []string{
				`CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz) PARTITION BY LIST (topic)`,
				`CREATE TABLE a PARTITION OF outbox FOR VALUES IN ('a')`, `CREATE TABLE archive (LIKE outbox)`,
			}})
			s.WriteTo("archive", "c", 2)
			s.Deliver(5, fixture.AuditOften, "--listen=127.0.0.1:0")
			awaitPage(s, "/metrics", "relay_missing_events 0\n")
			harm(s)
			awaitPage(s, "/metrics", "relay_missing_events 2\n")
			awaitPage(s, "/", "events are missing")
			s.Relay.WaitLog("code=events_missing events=2")
			s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit' AND value ->> 'missing' = '2')`)
			harness.Says(t, "status", harness.Answer(s.World, "status", "--relay="), "BROKEN", "2 events are in the outbox and not in the stream", "verified")
			s.Repairs(2)
			awaitPage(s, "/metrics", "relay_missing_events 0\n")
		})
	}
}

// PostgreSQL's statistics of blocks are the record of whether the table was read.
func TestAuditLeavesAnIdleOutboxAlone(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Write(5)
	s.Must(s.Conn.Close(t.Context())) // reports its counters
	s.Conn = harness.Connect(t, s.World)
	s.Await(`pg_stat_get_tuples_inserted('outbox'::regclass) = 5`)
	s.Run(fixture.AuditOften)
	s.Relay.WaitLog("audit pass")
	afterChecks := func() string {
		const sessions = `(SELECT sessions FROM pg_stat_database WHERE datname = current_database())`
		s.Await(sessions + ` > 5 + ` + s.Text(sessions))
		return s.Text(`pg_stat_get_blocks_fetched('outbox'::regclass)`) + dumpState(s)
	}
	if before, after := afterChecks(), afterChecks(); before != after {
		t.Errorf("the table was read, or the state written:\n%s\n%s", before, after)
	}
}

func TestAuditWithoutPrivilegeSaysSoOnce(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{})
	role, as := fixture.LeastRole(t, s.World)
	s.Exec(`REVOKE SELECT ON outbox FROM ` + role)
	s.Run(as, fixture.AuditOften)
	s.Relay.WaitLog("code=audit_unavailable")
	s.DeliverUnrecorded(3)
	s.ExpectIDs(fixture.EventIDs(1, 3))
	s.AwaitAge(time.Second)
	s.Exec(`GRANT SELECT ON outbox TO ` + role)
	s.Relay.WaitLog("audit pass")
	if n := strings.Count(s.Relay.Log(), "code=audit_unavailable"); n != 1 {
		t.Errorf("%d warnings", n)
	}
}

// A locked ledger holds a confirmation back only briefly, and an event not at all. The receipts follow.
func TestDeliveryDoesNotDependOnTheLedger(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.AsInterest})
	s.Limits.Receipts = 0
	lock, err := harness.Connect(t, s.World).Begin(t.Context())
	s.Must(err)
	_, err = lock.Exec(t.Context(), `LOCK relay_state.ledger IN SHARE MODE`)
	s.Must(err)
	s.DeliverUnrecorded(3)
	s.Must(lock.Rollback(t.Context()))
	s.WaitRecorded()
	s.Expect(0, fixture.Reply{"expired": 3}, "verify")
}

// The promoted server is past the LSNs of the lost transactions before its first event, so no position goes back.
func TestRolledBackEventsAreNamed(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres})
	s.Deliver(2)
	s.Stop()
	pg.keep(s.World)
	s.Deliver(3)
	s.Stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.Exec(`SELECT pg_switch_wal()`)
	s.Deliver(1, fixture.AuditOften)
	s.Relay.WaitLog("code=events_rolled_back events=3")
	harness.Says(t, "the log", s.Relay.Log(), fixture.EventIDs(3, 5)...)
	s.Expect(0, fixture.Reply{"stored": 3, "without_row": 3, "rolled_back": 3}, "verify")
}

// A row that reuses the number of a delivered and pruned event is not covered by that event's receipt.
func TestReusedIDIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{DDL: []string{serialOutbox}})
	s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('a', 'first')`)
	s.Run()
	s.Stop()
	s.MustDo("slot", "drop")
	s.Exec(restartNumbers)
	s.CreateSlotBySQL()
	s.Run()
	s.Expect(3, fixture.Reply{"id_reused": 1}, "verify")
	s.Expect(0, fixture.Reply{"rows": 0}, s.PruneAll()...)
}

func TestAcceptedNumberDoesNotCoverALaterRow(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{NoSlot: true, DDL: []string{serialOutbox, `INSERT INTO outbox (topic, payload) VALUES ('a', 'first')`}})
	s.MustDo("slot", "create")
	s.Expect(0, fixture.Reply{"accepted": 1}, "accept", "--yes", "--wait=0s")
	s.MustDo("slot", "drop")
	s.Exec(restartNumbers)
	s.Expect(3, fixture.Reply{"accepted": 0}, "verify")
}

// The first message is consumed, so relay cannot compare the two, and takes the duplicate ack for its own.
func TestDuplicateAckForAnotherEventIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.SceneOf(t, harness.New(t, harness.Config{DDL: []string{serialOutbox}, Stream: harness.AsWorkQueue}))
	s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('a', 'first')`)
	s.Run()
	s.WaitRecorded()
	s.Consume(0)
	s.Exec(restartNumbers)
	s.Run()
	s.Stop() // writes the receipt of the duplicate ack, which has the same sequence as the first
	s.Expect(3, fixture.Reply{"id_reused": 1}, "verify")
}

// A role that cannot read the ledger has only the slot rule, which the leader's audit ends.
func TestAuditEndsTheSlotRule(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.AsInterest})
	_, as := fixture.LeastRole(t, s.World)
	s.Write(2)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	s.Deliver(3, fixture.NoAudit)
	s.Stop()
	s.Run(fixture.AuditOften)
	s.Relay.WaitLog("code=events_missing events=2")
	s.PruneKeeps(1, 2, as)
}

func TestAuditDoesNotWaitForAConfirmDelay(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{})
	s.WriteUnpublished(2)
	s.Start(fixture.AuditOften, "--confirm-delay=1h").WaitLog("code=events_missing events=2")
}

// A leader that shows no result cannot show that its audit is overdue.
func TestBlockedAuditShowsTheLastResult(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil)}) // the lock would hold up other tests' new slots
	s.Deliver(1, fixture.AuditOften)
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit')`)
	s.Stop()
	_, err := harness.Connect(t, s.World).Exec(t.Context(), `BEGIN; LOCK relay_state.ledger`)
	s.Must(err)
	s.Relay = s.Start(fixture.AuditOften, "--listen=127.0.0.1:0")
	s.Relay.WaitLog("leading")
	awaitPage(s, "/metrics", "relay_audit_stale 0")
}
