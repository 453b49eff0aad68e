package evidence

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The application derives its ids, so after a restore it issues those of the rolled-back events again.
func TestRowUnderARolledBackIDIsNotStored(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres})
	s.Deliver(2)
	s.Stop()
	pg.keep(s.World)
	s.Deliver(3)
	s.Stop()
	pg.restore(s.World)
	s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot)
	s.Exec(`UPDATE outbox SET payload = '"erased"'`)
	s.Written, s.CreatedAt = 2, "now() - interval '1 h'"
	s.Write(2)
	s.Exec(`UPDATE outbox SET payload = '"other"' WHERE ` + fixture.WhereEvent("=", 4))

	s.Expect(3, fixture.Reply{"stored": 3, "id_reused": 1, "rolled_back": 1}, "verify")
	s.Expect(3, fixture.Reply{"state": "id_reused", "rule": "rival_message"}, "trace", "--relay=", fixture.EventID(4))
	s.Expect(3, fixture.Reply{"sent": 0}, "repair", "--yes")
}

// rollBackSecondSerial delivers two events with serial ids, and restores a copy that has only the first.
func rollBackSecondSerial(s *fixture.Scene, pg *restorablePostgres) {
	s.T.Helper()
	writeSerial(s, "kept")
	s.Run()
	s.Stop()
	pg.keep(s.World)
	writeSerial(s, "rolled_back")
	s.Run()
	s.Stop()
	pg.restore(s.World)
}

// The restored server overwrites the WAL of the rolled-back event, and is promoted before a repair. That event then seems to
// precede the promotion, as one does that has only lost its receipt.
func TestPromotionDoesNotHideARestore(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}})
	rollBackSecondSerial(s, pg)
	s.Exec(`SELECT pg_drop_replication_slot($1), setval('outbox_id_seq', 1), pg_switch_wal()`, s.Slot)
	s.CreatedAt = "now() - interval '1 h'"
	writeSerial(s, "reissued")
	pg.change(s.World, pg.Promote)
	s.Expect(3, fixture.Reply{"stored": 1, "id_reused": 1}, "verify")
}

// The restored server has written past the lost WAL, and no receipt or created_at shows that the row is a new one.
func TestBackdatedRowUnderARolledBackIDWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}})
	_, as := fixture.LeastRole(t, s.World)
	rollBackSecondSerial(s, pg)
	s.Exec(`SELECT pg_drop_replication_slot($1), setval('outbox_id_seq', 1), pg_switch_wal()`, s.Slot)
	s.Exec(`UPDATE outbox SET payload = '2'`)
	s.CreatedAt = "now() - interval '1 h'"
	writeSerial(s, "reissued")
	s.Expect(3, fixture.Reply{"stored": 1, "id_reused": 1}, "verify", as)
}

// A local time west of UTC makes the new row look older than the event whose id it has got.
func TestZonelessRowUnderARolledBackIDWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable, `ALTER TABLE outbox ALTER created_at TYPE timestamp`}})
	_, as := fixture.LeastRole(t, s.World)
	s.CreatedAt = "now() AT TIME ZONE 'America/New_York'"
	rollBackSecondSerial(s, pg)
	s.Exec(`SELECT pg_drop_replication_slot($1), setval('outbox_id_seq', 1), pg_switch_wal()`, s.Slot)
	writeSerial(s, "reissued")
	s.Expect(3, fixture.Reply{"stored": 1, "id_reused": 1}, "verify", as)
}

// A row with a derived UUID does not show that a message with its id is of this server's timeline.
func TestDerivedUUIDDoesNotVouchForItsTimeline(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const insert = `INSERT INTO outbox (id, topic, payload, created_at) VALUES ('00000000-0000-5000-8000-000000000001', 'a', $1, $2::text::timestamptz)`
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres})
	_, as := fixture.LeastRole(t, s.World)
	s.Deliver(1)
	s.Stop()
	pg.keep(s.World)
	s.Exec(`SELECT pg_switch_wal()`)
	created := s.Text(`now()`)
	s.Exec(insert, `"rolled back"`, created)
	s.Run()
	s.Stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.LoseSlot(0)
	for range 2 { // past the rolled-back commit
		s.Exec(`CHECKPOINT`)
		s.Exec(`SELECT pg_switch_wal()`)
	}
	s.Exec(insert, `"reissued"`, created)
	s.Expect(3, fixture.Reply{"stored": 1, "id_reused": 1}, "verify", as)
}

// One hash in 32 has the version and the variant of a random UUID. The table's other ids show that it is none.
func TestDerivedUUIDThatLooksRandomInheritsNoReceipt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const insert = `INSERT INTO outbox (id, topic, payload) VALUES ($1, 'a', $2)`
	const plain, likeRandom = "53a504d8-08cd-e354-bac3-ad4f49f1d357", "ec57fae0-31a5-40d5-a3c8-30be00c4ee5c"
	s := fixture.NewScene(t, harness.Config{})
	s.Exec(insert, plain, `"other"`)
	s.Exec(insert, likeRandom, `"first"`)
	s.Run()
	s.Stop()
	s.Exec(`DELETE FROM outbox WHERE id = $1`, likeRandom)
	s.Exec(insert, likeRandom, `"lost"`)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	s.Run()
	s.Expect(3, fixture.Reply{"stored": 1, "id_reused": 1}, "verify")
}

// The application deletes a delivered row, and later derives the same UUID for another event, which is lost.
func TestDerivedUUIDInheritsNoReceipt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const insert = `INSERT INTO outbox (id, topic, payload) VALUES ('00000000-0000-5000-8000-000000000001', 'a', $1)`
	s := fixture.NewScene(t, harness.Config{})
	s.Exec(insert, `"first"`)
	s.Run()
	s.LoseSlot(0)
	s.Exec(`DELETE FROM outbox`)
	s.Exec(insert, `"second"`)
	s.Expect(3, fixture.Reply{"id_reused": 1, "stored": 0}, "verify")
}

// The work queue has consumed the rolled-back events, and answers their reissued ids as duplicates.
func TestDuplicateAckFromBeforeARestoreIsNoEvidence(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.SceneOf(t, harness.New(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}, Stream: func(c *jetstream.StreamConfig) {
		c.Retention, c.Duplicates = jetstream.InterestPolicy, time.Hour // without a consumer it keeps no message
	}}))
	rollBackSecondSerial(s, pg)
	s.Exec(`SELECT setval('outbox_id_seq', 1)`)
	writeSerial(s, "lost")
	writeSerial(s, "new")
	s.Run()
	s.Stop()

	s.Expect(3, fixture.Reply{"expired": 2, "id_reused": 1}, "verify")
	s.MustDo("outbox", "prune", "--older-than=1h")
	s.Expect(3, fixture.Reply{"state": "id_reused", "rule": "rival_noted"}, "trace", "--relay=", "2")
}

// With a clock that is ahead, an updated row looks like another event with its id. The repair then pushes its message out.
func TestRowWithOtherContentIsNeverResentWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.LimitMessages(2)})
	role, as := fixture.LeastRole(t, s.World)
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role)
	s.CreatedAt = "now() + interval '5 min'"
	s.DeliverUnrecorded(2, as)
	s.Exec(`UPDATE outbox SET payload = '"erased"' WHERE ` + fixture.WhereEvent("=", 1))
	s.LoseSlot(1)
	s.Expect(3, fixture.Reply{"id_reused": 1, "missing": 1}, "verify", as)
	s.AwaitAge(200 * time.Millisecond) // the duplicate window
	for range 2 {
		s.Do("repair", "--yes", "--wait=0s", as)
		if got := s.LastSequence(); got != 3 {
			t.Fatalf("the stream has stored %d messages, want 3", got)
		}
	}
	s.Exec(`UPDATE outbox SET created_at = now()`)
	s.Run(as)
	s.PruneKeeps(1, 1, as)
}

// Somebody has advanced the slot past an event with a reused id. Once the repair has seen that, the slot must not vouch for it.
func TestReusedIDStaysWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{DDL: []string{serialOutbox}})
	role, as := fixture.LeastRole(t, s.World)
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role)
	s.Exec(`INSERT INTO outbox (topic, payload) VALUES ('a', 'first')`)
	s.Run(as)
	s.Repairs(0, as) // restores the continuity that the change of owner has broken
	s.Stop()
	s.Exec(restartNumbers)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
	writeSerial(s, "later")
	s.Run(as)
	s.Expect(3, fixture.Reply{"sent": 0}, "repair", "--yes", as)
	s.ExpireAll()
	s.Do(s.PruneAll(as)...)
	if kept := s.Text(`SELECT count(*) FROM outbox WHERE payload = 'second'`); kept != "1" {
		t.Error("prune has deleted the undelivered row")
	}
}

// The leader parks an event whose id a rolled-back one has. That message expires, but a consumer may still know its id.
func TestParkedReusedIDIsNotSentOnceTheOtherMessageIsGone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.SceneOf(t, harness.New(t, harness.Config{Postgres: pg.Postgres, DDL: []string{serialTable}, Stream: func(c *jetstream.StreamConfig) {
		c.Duplicates = time.Hour
	}}))
	rollBackSecondSerial(s, pg)
	s.Exec(`SELECT setval('outbox_id_seq', 1)`)
	writeSerial(s, "reissued")
	s.Run("--on-poison=park")
	cfg := s.Stream().CachedInfo().Config
	harness.Window100ms(&cfg)
	_, err := s.JS.UpdateStream(t.Context(), cfg)
	s.Must(err)
	s.Must(s.Stream().DeleteMsg(t.Context(), 2))
	s.AwaitNoRowPending(s.WaitConfirmed) // trace waits for the slot for only a second

	s.Expect(3, fixture.Reply{"state": "unknown", "rule": "parked_as_reused"}, "trace", "--relay=", "2")
	s.Expect(3, fixture.Reply{"sent": 0}, "repair", "--yes")
	s.Exec(`DELETE FROM outbox WHERE topic = 'reissued'`)
	writeSerial(s, "reissued")
	s.WaitCount(2)
	harness.Says(t, "repair", s.MustDo("repair", "--yes"), "unless they were inserted again")
	s.Expect(0, nil, "status")
}

// After the first promotion no message with a receipt or a row is left that would show where its timeline begins in the stream.
func TestSecondPromotionRollsBackOnlyWhatFollowsIt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres})
	s.Deliver(1, fixture.NoAudit)
	s.Stop()
	pg.change(s.World, pg.Promote)
	s.LoseSlot(0)
	s.MustDo("repair", "--yes")
	s.Deliver(1, fixture.NoAudit)
	s.Must(s.Stream().Purge(t.Context()))
	newest := s.Text(`SELECT max(id) FROM relay_state.ledger`)
	s.Deliver(2)
	s.Stop()
	s.Exec(`DELETE FROM outbox; DELETE FROM relay_state.ledger WHERE id > ` + newest) // as if the standby lacked the last receipts
	pg.keep(s.World)
	s.Deliver(3, fixture.NoAudit)
	s.Stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.LoseSlot(0)
	s.Expect(3, fixture.Reply{"rolled_back": 3}, "verify")
}

// The stream's last event has no row because the promotion has rolled it back, not because the application deletes its rows.
func TestRolledBackEventIsNoDeletedRowWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres})
	_, as := fixture.LeastRole(t, s.World)
	s.Deliver(2)
	s.Stop()
	pg.keep(s.World)
	s.DeliverUnrecorded(1, as)
	s.Stop()
	pg.restore(s.World)
	pg.change(s.World, pg.Promote)
	s.LoseSlot(1)
	s.Expect(3, fixture.Reply{"missing": 1, "rolled_back": 1, "may_be_lost": []any{}}, "verify", as)

	// A cleanup job has not reached the last event from before the promotion, and so none that is missing.
	s.Exec(`DELETE FROM outbox WHERE ` + fixture.WhereEvent("=", 1))
	s.Await(`(SELECT n_tup_del > 0 FROM pg_stat_user_tables WHERE relname = 'outbox')`)
	s.Expect(3, fixture.Reply{"missing": 1, "rolled_back": 1, "may_be_lost": []any{}}, "verify", as)
}

// A repair has read its events from this server's table, so an update of their rows does not make them rolled-back ones.
func TestRepairedRowThatIsUpdatedKeepsItsIDWithoutALedger(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const insert = `INSERT INTO outbox (id, topic, payload) VALUES ($1, 'a', '1')`
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres})
	role, as := fixture.LeastRole(t, s.World)
	s.Exec(`ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role) // so that it can record where the new slot starts
	s.Exec(insert, "00000000-0000-5000-8000-000000000001")
	s.Run(as)
	s.Stop()
	pg.change(s.World, pg.Promote)
	s.LoseSlot(0)
	s.Exec(insert, "00000000-0000-5000-8000-000000000002")
	s.Expect(0, fixture.Reply{"sent": 1}, "repair", "--yes", as)
	s.Exec(`UPDATE outbox SET payload = '2'`)
	s.Expect(0, fixture.Reply{"stored": 2, "id_reused": 0}, "verify", as)
}

// Retention has passed the promotion. One old row stays, which does not make the rowless messages after it rolled back.
func TestPrunedEventsAfterAPromotionAreNotRolledBack(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := startRestorablePostgres(t)
	s := fixture.NewScene(t, harness.Config{Postgres: pg.Postgres})
	_, as := fixture.LeastRole(t, s.World)
	s.DeliverUnrecorded(3, as)
	s.Stop()
	pg.change(s.World, pg.Promote)
	s.DeliverUnrecorded(3, as)
	s.Exec(`DELETE FROM outbox WHERE ` + fixture.WhereEvent(">", 1) + ` AND ` + fixture.WhereEvent("<", 6))
	s.Expect(0, fixture.Reply{"stored": 2, "rolled_back": 0}, "verify", as)
}
