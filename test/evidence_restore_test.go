package test

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The application derives its ids, so after a restore it issues those of the rolled-back events again.
func TestRowUnderARolledBackIDIsNotStored(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres})
	s.deliver(2)
	s.stop()
	pg.keep(s.World)
	s.deliver(3)
	s.stop()
	pg.restore(s.World)
	s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot)
	s.Exec(`UPDATE outbox SET payload = '"erased"'`)
	s.written, s.createdAt = 2, "now() - interval '1 h'"
	s.write(2)
	s.Exec(`UPDATE outbox SET payload = '"other"' WHERE ` + whereEvent("=", 4))

	s.expect(3, reply{"stored": 3, "id_reused": 1, "rolled_back": 1}, "verify")
	s.expect(3, reply{"state": "id_reused", "rule": "rival_message"}, "trace", "--relay=", eventID(4))
	s.expect(3, reply{"sent": 0}, "repair", "--yes")
}

// rollBackSecondSerial delivers two events with serial ids, and restores a copy that has only the first.
func (s *scene) rollBackSecondSerial(pg *restorablePostgres) {
	s.t.Helper()
	s.writeSerial("kept")
	s.run()
	s.stop()
	pg.keep(s.World)
	s.writeSerial("rolled_back")
	s.run()
	s.stop()
	pg.restore(s.World)
}

// The restored server overwrites the WAL of the rolled-back event, and is promoted before a repair. That event then seems to
// precede the promotion, as one does that has only lost its receipt.
func TestPromotionDoesNotHideARestore(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}})
	s.rollBackSecondSerial(pg)
	s.Exec(`SELECT pg_drop_replication_slot($1), setval('outbox_id_seq', 1), pg_switch_wal()`, s.Slot)
	s.createdAt = "now() - interval '1 h'"
	s.writeSerial("reissued")
	pg.change(s.World, pg.Promote)
	s.expect(3, reply{"stored": 1, "id_reused": 1}, "verify")
}

// The restored server has written past the lost WAL, and no receipt or created_at shows that the row is a new one.
func TestBackdatedRowUnderARolledBackIDWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}})
	_, as := leastRole(t, s.World)
	s.rollBackSecondSerial(pg)
	s.Exec(`SELECT pg_drop_replication_slot($1), setval('outbox_id_seq', 1), pg_switch_wal()`, s.Slot)
	s.Exec(`UPDATE outbox SET payload = '2'`)
	s.createdAt = "now() - interval '1 h'"
	s.writeSerial("reissued")
	s.expect(3, reply{"stored": 1, "id_reused": 1}, "verify", as)
}

// A local time west of UTC makes the new row look older than the event whose id it has got.
func TestZonelessRowUnderARolledBackIDWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable, `ALTER TABLE outbox ALTER created_at TYPE timestamp`}})
	_, as := leastRole(t, s.World)
	s.createdAt = "now() AT TIME ZONE 'America/New_York'"
	s.rollBackSecondSerial(pg)
	s.Exec(`SELECT pg_drop_replication_slot($1), setval('outbox_id_seq', 1), pg_switch_wal()`, s.Slot)
	s.writeSerial("reissued")
	s.expect(3, reply{"stored": 1, "id_reused": 1}, "verify", as)
}

// A row with a derived UUID does not show that a message with its id is of this server's timeline.
func TestDerivedUUIDDoesNotVouchForItsTimeline(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const insert = `INSERT INTO outbox (id, topic, payload, created_at) VALUES ('00000000-0000-5000-8000-000000000001', 'a', $1, $2::text::timestamptz)`
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres})
	_, as := leastRole(t, s.World)
	s.deliver(1)
	s.stop()
	pg.keep(s.World)
	s.Exec(`SELECT pg_switch_wal()`)
	created := s.text(`now()`)
	s.Exec(insert, `"rolled back"`, created)
	s.run()
	s.stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.loseSlot(0)
	for range 2 { // past the rolled-back commit
		s.Exec(`CHECKPOINT`)
		s.Exec(`SELECT pg_switch_wal()`)
	}
	s.Exec(insert, `"reissued"`, created)
	s.expect(3, reply{"stored": 1, "id_reused": 1}, "verify", as)
}

// One hash in 32 has the version and the variant of a random UUID. The table's other ids show that it is none.
func TestDerivedUUIDThatLooksRandomInheritsNoReceipt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const insert = `INSERT INTO outbox (id, topic, payload) VALUES ($1, 'a', $2)`
	const plain, likeRandom = "53a504d8-08cd-e354-bac3-ad4f49f1d357", "ec57fae0-31a5-40d5-a3c8-30be00c4ee5c"
	s := newScene(t, harness.Config{})
	s.Exec(insert, plain, `"other"`)
	s.Exec(insert, likeRandom, `"first"`)
	s.run()
	s.stop()
	s.Exec(`DELETE FROM outbox WHERE id = $1`, likeRandom)
	s.Exec(insert, likeRandom, `"lost"`)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	s.run()
	s.expect(3, reply{"stored": 1, "id_reused": 1}, "verify")
}

// The application deletes a delivered row, and later derives the same UUID for another event, which is lost.
func TestDerivedUUIDInheritsNoReceipt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const insert = `INSERT INTO outbox (id, topic, payload) VALUES ('00000000-0000-5000-8000-000000000001', 'a', $1)`
	s := newScene(t, harness.Config{})
	s.Exec(insert, `"first"`)
	s.run()
	s.loseSlot(0)
	s.Exec(`DELETE FROM outbox`)
	s.Exec(insert, `"second"`)
	s.expect(3, reply{"id_reused": 1, "stored": 0}, "verify")
}

// The work queue has consumed the rolled-back events, and answers their reissued ids as duplicates.
func TestDuplicateAckFromBeforeARestoreIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := sceneOf(t, harness.New(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}, Stream: func(c *jetstream.StreamConfig) {
		c.Retention, c.Duplicates = jetstream.InterestPolicy, time.Hour // without a consumer it keeps no message
	}}))
	s.rollBackSecondSerial(pg)
	s.Exec(`SELECT setval('outbox_id_seq', 1)`)
	s.writeSerial("lost")
	s.writeSerial("new")
	s.run()
	s.stop()

	s.expect(3, reply{"expired": 2, "id_reused": 1}, "verify")
	s.MustDo("outbox", "prune", "--older-than=1h")
	s.expect(3, reply{"state": "id_reused", "rule": "rival_noted"}, "trace", "--relay=", "2")
}

// With a clock that is ahead, an updated row looks like another event with its id. The repair then pushes its message out.
func TestRowWithOtherContentIsNeverResentWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: limitMessages(2)})
	role, as := leastRole(t, s.World)
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role)
	s.createdAt = "now() + interval '5 min'"
	s.deliverUnrecorded(2, as)
	s.Exec(`UPDATE outbox SET payload = '"erased"' WHERE ` + whereEvent("=", 1))
	s.loseSlot(1)
	s.expect(3, reply{"id_reused": 1, "missing": 1}, "verify", as)
	s.awaitAge(200 * time.Millisecond) // the duplicate window
	for range 2 {
		s.Do("repair", "--yes", "--wait=0s", as)
		if got := s.lastSequence(); got != 3 {
			t.Fatalf("the stream has stored %d messages, want 3", got)
		}
	}
	s.Exec(`UPDATE outbox SET created_at = now()`)
	s.run(as)
	s.pruneKeeps(1, 1, as)
}

// Somebody has advanced the slot past an event with a reused id. Once the repair has seen that, the slot must not vouch for it.
func TestReusedIDStaysWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{DDL: []string{serialOutbox}})
	role, as := leastRole(t, s.World)
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role)
	s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('a', 'first')`)
	s.run(as)
	s.repairs(0, as) // restores the continuity that the change of owner has broken
	s.stop()
	s.Exec(restartNumbers)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	s.writeSerial("later")
	s.run(as)
	s.expect(3, reply{"sent": 0}, "repair", "--yes", as)
	s.expireAll()
	s.Do(s.pruneAll(as)...)
	if kept := s.text(`SELECT count(*) FROM outbox WHERE payload = 'second'`); kept != "1" {
		t.Error("prune has deleted the undelivered row")
	}
}

// The leader parks an event whose id a rolled-back one has. That message expires, but a consumer may still know its id.
func TestParkedReusedIDIsNotSentOnceTheOtherMessageIsGone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := sceneOf(t, harness.New(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}, Stream: func(c *jetstream.StreamConfig) {
		c.Duplicates = time.Hour
	}}))
	s.rollBackSecondSerial(pg)
	s.Exec(`SELECT setval('outbox_id_seq', 1)`)
	s.writeSerial("reissued")
	s.run("--on-poison=park")
	cfg := s.Stream().CachedInfo().Config
	window100ms(&cfg)
	_, err := s.JS.UpdateStream(t.Context(), cfg)
	s.must(err)
	s.must(s.Stream().DeleteMsg(t.Context(), 2))
	s.awaitNoRowPending(s.WaitConfirmed) // trace waits for the slot for only a second

	s.expect(3, reply{"state": "unknown", "rule": "parked_as_reused"}, "trace", "--relay=", "2")
	s.expect(3, reply{"sent": 0}, "repair", "--yes")
	s.Exec(`DELETE FROM outbox WHERE topic = 'reissued'`)
	s.writeSerial("reissued")
	s.WaitCount(2)
	says(t, "repair", s.MustDo("repair", "--yes"), "unless they were inserted again")
	s.expect(0, nil, "status")
}

// After the first promotion no message with a receipt or a row is left that would show where its timeline begins in the stream.
func TestSecondPromotionRollsBackOnlyWhatFollowsIt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres})
	s.deliver(1, noAudit)
	s.stop()
	pg.change(s.World, pg.Promote)
	s.loseSlot(0)
	s.MustDo("repair", "--yes")
	s.deliver(1, noAudit)
	s.must(s.Stream().Purge(t.Context()))
	newest := s.text(`SELECT max(id) FROM relay_state.ledger`)
	s.deliver(2)
	s.stop()
	s.Exec(`DELETE FROM outbox; DELETE FROM relay_state.ledger WHERE id > ` + newest) // as if the standby lacked the last receipts
	pg.keep(s.World)
	s.deliver(3, noAudit)
	s.stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.loseSlot(0)
	s.expect(3, reply{"rolled_back": 3}, "verify")
}

// The stream's last event has no row because the promotion has rolled it back, not because the application deletes its rows.
func TestRolledBackEventIsNoDeletedRowWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres})
	_, as := leastRole(t, s.World)
	s.deliver(2)
	s.stop()
	pg.keep(s.World)
	s.deliverUnrecorded(1, as)
	s.stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.loseSlot(1)
	s.expect(3, reply{"missing": 1, "rolled_back": 1, "may_be_lost": []any{}}, "verify", as)

	// A cleanup job has not reached the last event from before the promotion, and so none that is missing.
	s.Exec(`DELETE FROM outbox WHERE ` + whereEvent("=", 1))
	s.await(`(SELECT n_tup_del > 0 FROM pg_stat_user_tables WHERE relname = 'outbox')`)
	s.expect(3, reply{"missing": 1, "rolled_back": 1, "may_be_lost": []any{}}, "verify", as)
}

// A repair has read its events from this server's table, so an update of their rows does not make them rolled-back ones.
func TestRepairedRowThatIsUpdatedKeepsItsIDWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const insert = `INSERT INTO outbox (id, topic, payload) VALUES ($1, 'a', '1')`
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres})
	role, as := leastRole(t, s.World)
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role) // so that it can record where the new slot starts
	s.Exec(insert, "00000000-0000-5000-8000-000000000001")
	s.run(as)
	s.stop()
	pg.change(s.World, pg.Promote)
	s.loseSlot(0)
	s.Exec(insert, "00000000-0000-5000-8000-000000000002")
	s.expect(0, reply{"sent": 1}, "repair", "--yes", as)
	s.Exec(`UPDATE outbox SET payload = '2'`)
	s.expect(0, reply{"stored": 2, "id_reused": 0}, "verify", as)
}

// Retention has passed the promotion. One old row stays, which does not make the rowless messages after it rolled back.
func TestPrunedEventsAfterAPromotionAreNotRolledBack(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := newScene(t, harness.Config{Postgres: pg.Postgres})
	_, as := leastRole(t, s.World)
	s.deliverUnrecorded(3, as)
	s.stop()
	pg.change(s.World, pg.Promote)
	s.deliverUnrecorded(3, as)
	s.Exec(`DELETE FROM outbox WHERE ` + whereEvent(">", 1) + ` AND ` + whereEvent("<", 6))
	s.expect(0, reply{"stored": 2, "rolled_back": 0}, "verify", as)
}
