package test

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestAuditFindsMissingEvents(t *testing.T) {
	t.Parallel()
	for name, harm := range map[string]func(*scene){
		"attached long after the commit": func(s *scene) {
			s.Exec(`ALTER TABLE outbox ATTACH PARTITION archive FOR VALUES IN ('c')`)
		},
		"unpublished": func(s *scene) { s.writeUnpublished(2) },
		"purged":      func(s *scene) { s.must(s.Stream().Purge(s.t.Context(), jetstream.WithPurgeKeep(3))) },
		"deleted": func(s *scene) {
			s.must(s.Stream().DeleteMsg(s.t.Context(), 2))
			s.must(s.Stream().DeleteMsg(s.t.Context(), 4))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "unpublished" {
				sandbox.Raced(t)
			}
			s := newScene(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.MaxAge = time.Hour }, DDL: []string{
				`CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz) PARTITION BY LIST (topic)`,
				`CREATE TABLE a PARTITION OF outbox FOR VALUES IN ('a')`, `CREATE TABLE archive (LIKE outbox)`,
			}})
			s.writeTo("archive", "c", 2)
			s.deliver(5, auditOften, "--listen=127.0.0.1:0")
			s.awaitPage("/metrics", "relay_missing_events 0\n")
			harm(s)
			s.awaitPage("/metrics", "relay_missing_events 2\n")
			s.awaitPage("/", "events are missing")
			s.relay.WaitLog("code=events_missing events=2")
			s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit' AND value ->> 'missing' = '2')`)
			says(t, "status", answer(s.World, "status", "--relay="), "BROKEN", "2 events are in the outbox and not in the stream", "verified")
			s.repairs(2)
			s.awaitPage("/metrics", "relay_missing_events 0\n")
		})
	}
}

// PostgreSQL's statistics of blocks are the record of whether the table was read.
func TestAuditLeavesAnIdleOutboxAlone(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := newScene(t, harness.Config{})
	s.write(5)
	s.must(s.Conn.Close(t.Context())) // reports its counters
	s.Conn = connect(t, s.World)
	s.await(`pg_stat_get_tuples_inserted('outbox'::regclass) = 5`)
	s.run(auditOften)
	s.relay.WaitLog("audit pass")
	afterChecks := func() string {
		const sessions = `(SELECT sessions FROM pg_stat_database WHERE datname = current_database())`
		s.await(sessions + ` > 5 + ` + s.text(sessions))
		return s.text(`pg_stat_get_blocks_fetched('outbox'::regclass)`) + s.dumpState()
	}
	if before, after := afterChecks(), afterChecks(); before != after {
		t.Errorf("the table was read, or the state written:\n%s\n%s", before, after)
	}
}

func TestAuditWithoutPrivilegeSaysSoOnce(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := newScene(t, harness.Config{})
	role, as := leastRole(t, s.World)
	s.Exec(`REVOKE SELECT ON outbox FROM ` + role)
	s.run(as, auditOften)
	s.relay.WaitLog("code=audit_unavailable")
	s.deliverUnrecorded(3)
	s.ExpectIDs(eventIDs(1, 3))
	s.awaitAge(time.Second)
	s.Exec(`GRANT SELECT ON outbox TO ` + role)
	s.relay.WaitLog("audit pass")
	if n := strings.Count(s.relay.Log(), "code=audit_unavailable"); n != 1 {
		t.Errorf("%d warnings", n)
	}
}

// A locked ledger holds a confirmation back only briefly, and an event not at all. The receipts follow.
func TestDeliveryDoesNotDependOnTheLedger(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := newScene(t, harness.Config{Stream: asInterest})
	s.Limits.Receipts = 0
	lock, err := connect(t, s.World).Begin(t.Context())
	s.must(err)
	_, err = lock.Exec(t.Context(), `LOCK relay_state.ledger IN SHARE MODE`)
	s.must(err)
	s.deliverUnrecorded(3)
	s.must(lock.Rollback(t.Context()))
	s.WaitRecorded()
	s.expect(0, reply{"expired": 3}, "verify")
}

// The promoted server is past the LSNs of the lost transactions before its first event, so no position goes back.
func TestRolledBackEventsAreNamed(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres})
	s.deliver(2)
	s.stop()
	pg.keep(s.World)
	s.deliver(3)
	s.stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.Exec(`SELECT pg_switch_wal()`)
	s.deliver(1, auditOften)
	s.relay.WaitLog("code=events_rolled_back events=3")
	says(t, "the log", s.relay.Log(), eventIDs(3, 5)...)
	s.expect(0, reply{"stored": 3, "without_row": 3, "rolled_back": 3}, "verify")
}

// A row that reuses the number of a delivered and pruned event is not covered by that event's receipt.
func TestReusedIDIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := newScene(t, harness.Config{DDL: []string{serialOutbox}})
	s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('a', 'first')`)
	s.run()
	s.stop()
	s.MustDo("slot", "drop")
	s.Exec(restartNumbers)
	s.createSlotBySQL()
	s.run()
	s.expect(3, reply{"id_reused": 1}, "verify")
	s.expect(0, reply{"rows": 0}, s.pruneAll()...)
}

func TestAcceptedNumberDoesNotCoverALaterRow(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := newScene(t, harness.Config{NoSlot: true, DDL: []string{serialOutbox, `INSERT INTO outbox (topic, payload) VALUES ('a', 'first')`}})
	s.MustDo("slot", "create")
	s.expect(0, reply{"accepted": 1}, "accept", "--yes", "--wait=0s")
	s.MustDo("slot", "drop")
	s.Exec(restartNumbers)
	s.expect(3, reply{"accepted": 0}, "verify")
}

// The first message is consumed, so relay cannot compare the two, and takes the duplicate ack for its own.
func TestDuplicateAckForAnotherEventIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := sceneOf(t, harness.New(t, harness.Config{DDL: []string{serialOutbox}, Stream: asWorkQueue}))
	s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('a', 'first')`)
	s.run()
	s.WaitRecorded()
	s.consume(0)
	s.Exec(restartNumbers)
	s.run()
	s.stop() // writes the receipt of the duplicate ack, which has the same sequence as the first
	s.expect(3, reply{"id_reused": 1}, "verify")
}

// A role that cannot read the ledger has only the slot rule, which the leader's audit ends.
func TestAuditEndsTheSlotRule(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := newScene(t, harness.Config{Stream: asInterest})
	_, as := leastRole(t, s.World)
	s.write(2)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	s.deliver(3, noAudit)
	s.stop()
	s.run(auditOften)
	s.relay.WaitLog("code=events_missing events=2")
	s.pruneKeeps(1, 2, as)
}

func TestAuditDoesNotWaitForAConfirmDelay(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := newScene(t, harness.Config{})
	s.writeUnpublished(2)
	s.Start(auditOften, "--confirm-delay=1h").WaitLog("code=events_missing events=2")
}

// A leader that shows no result cannot show that its audit is overdue.
func TestBlockedAuditShowsTheLastResult(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := newScene(t, harness.Config{Postgres: ownPostgres(t, nil)}) // the lock would hold up other tests' new slots
	s.deliver(1, auditOften)
	s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit')`)
	s.stop()
	_, err := connect(t, s.World).Exec(t.Context(), `BEGIN; LOCK relay_state.ledger`)
	s.must(err)
	s.relay = s.Start(auditOften, "--listen=127.0.0.1:0")
	s.relay.WaitLog("leading")
	s.awaitPage("/metrics", "relay_audit_stale 0")
}
