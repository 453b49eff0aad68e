package test

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// deliverAudited delivers events, and waits until the audit's horizon has passed them.
func (s *scene) deliverAudited(n int) {
	s.t.Helper()
	s.write(n)
	s.await(`pg_snapshot_xmin(pg_current_snapshot()) > $1::text::xid8`, s.text(`pg_current_xact_id()`))
	s.run()
	s.stop()
	s.run("--audit-every=100ms")
	s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon' AND (value->>'sequence')::int = $1)`, s.written)
	s.stop()
}

// The cases follow each other, since they share a server: a new slot waits for the transactions of all databases.
func TestHeal(t *testing.T) {
	t.Parallel()
	pg := ownPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	for name, play := range map[string]func(*scene){
		"beyond the horizon": func(s *scene) {
			s.deliverAudited(20)
			s.predicts("yes")
			s.loseSlot(2)
			for _, statement := range []string{"BEGIN", "SAVEPOINT a", "RELEASE a", "COMMIT"} {
				s.Exec(statement)
				s.write(1)
			}
			s.heals("sent=6 rolled_back=0 order=exact rows_compared=6")
			s.expect(0, reply{"stored": s.written}, "verify")
			s.expect(0, nil, "status", "--relay=")
			says(s.t, "doctor", answer(s.World, "doctor"), "exact: track_commit_timestamp is on")
		},
		"a horizon without its receipts": func(s *scene) {
			s.deliverAudited(3)
			s.Exec(`DELETE FROM relay_state.ledger WHERE baseline = ''`)
			s.loseSlot(2)
			s.heals("sent=2", "rows_compared=5")
		},
		"a rewritten table": func(s *scene) {
			s.write(1)
			s.deliver(1)
			s.loseSlot(2)
			s.Exec(`ALTER TABLE outbox ADD extra float DEFAULT random()`)
			says(s.t, "the plan", s.MustDo("repair", "--dry-run"), "perhaps swap events")
			s.heals("order=approximate")
		},
		"one statement over several pages": func(s *scene) {
			s.loseSlot(0)
			s.Exec(`INSERT INTO outbox (topic, payload, created_at) SELECT 'a', to_jsonb(repeat('x', 900)), now() FROM generate_series(1, 20)`)
			s.Start(healing).WaitLog("sent=20 rolled_back=0 order=approximate")
		},
		"beside an open transaction": func(s *scene) {
			s.loseSlot(2)
			writer := connect(s.t, s.World)
			_, err := writer.Exec(s.t.Context(), `BEGIN; SELECT pg_current_xact_id()`)
			s.must(err)
			s.relay = s.Start(healing)
			s.relay.WaitLog("waiting for running transactions")
			_, out, _ := s.Do("status", "--relay=")
			listing := regexp.MustCompile(`SELECT pid, .*;`).FindString(out)
			if says(s.t, "status", out, "is being recreated"); strings.Contains(out, "relay repair") || listing == "" {
				s.t.Fatalf("status advises:\n%s", out)
			}
			s.await(`$1 IN (SELECT pid FROM (`+strings.TrimSuffix(listing, ";")+`) AS listed)`, writer.PgConn().PID())
			s.must(writer.Close(s.t.Context()))
			s.ExpectIDs(eventIDs(1, 2))
		},
		"a stale slot": func(s *scene) {
			s.Exec(`SELECT pg_copy_logical_replication_slot($1, 'kept')`, s.Slot)
			s.loseSlot(2)
			s.heals()
			s.loseSlot(2)
			s.Exec(`SELECT pg_copy_logical_replication_slot('kept', $1), pg_drop_replication_slot('kept')`, s.Slot)
			s.exits5("is stale")
			s.expect(0, reply{"sent": 2, "slot_created": true}, "repair", "--dry-run")
			s.heals("sent=2")
		},
		"recreated by a failover manager": func(s *scene) {
			for range 2 { // at first the stream has no message that would give the new slot away
				s.loseSlot(2)
				s.createSlotBySQL()
				s.write(1)
				s.heals("sent=3")
			}
		},
		"a copy of the slot stays": func(s *scene) {
			s.Exec(`CREATE TABLE other ()`)
			s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
			s.Exec(`BEGIN`)
			s.write(2)
			s.Exec(`DELETE FROM outbox; COMMIT`) // only this slot can deliver them
			s.deliver(1, healing)
			s.ExpectIDs(eventIDs(1, 3))
		},
		"a recreated slot that has skipped nothing stays, without a gap": func(s *scene) {
			needsSightings(s.t)
			s.loseSlot(0)
			s.createSlotBySQL()
			s.deliver(1, healing)
			s.expect(0, nil, "status", "--relay=")
			if log := s.relay.Log(); strings.Contains(log, "slot_repaired") {
				s.t.Errorf("the slot was replaced:\n%s", log)
			}
		},
		"killed at each step": func(s *scene) {
			s.loseSlot(20)
			d := &disaster{World: s.World, t: s.t}
			for _, moment := range []func() <-chan struct{}{
				func() <-chan struct{} { return d.statement("r") },
				func() <-chan struct{} { return d.publish(10) },
				func() <-chan struct{} { return d.statement("s") },
			} {
				s.healUntil(moment()).Crash()
				s.PGProxy.OnPg(nil)
				s.NATSProxy.OnNATS(nil)
				s.PGProxy.Cut()
				s.NATSProxy.Cut()
				s.write(1)
			}
			s.relay = s.Start(healing)
			s.WaitCount(s.written)
			s.ExpectIDs(eventIDs(1, s.written))
		},
		"frozen": func(s *scene) {
			s.loseSlot(20)
			frozen := s.healUntil((&disaster{World: s.World, t: s.t}).publish(10), "--session-timeout="+unhurried(2*time.Second).String())
			s.must(frozen.Freeze(s.t.Context()))
			s.NATSProxy.Release()
			s.heals()
			s.must(frozen.Signal(syscall.SIGCONT))
			frozen.WaitLog("standing by")
			s.deliver(1)
			s.ExpectIDs(eventIDs(1, s.written))
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "beyond the horizon" {
				sandbox.Raced(t)
			}
			play(newScene(t, harness.Config{Postgres: pg}))
		})
	}
}

func TestHealInvalidatedSlot(t *testing.T) {
	t.Parallel()
	s := newScene(t, harness.Config{Postgres: ownPostgres(t, map[string]string{"max_slot_wal_keep_size": "16MB"})})
	s.deliver(2)
	s.stop()
	s.write(3)
	loseSlot(t, s.World)
	s.heals("sent=3")
}

// A promoted standby lacks the slot, the last stored events, and the receipts of some others.
func TestHealAfterFailover(t *testing.T) {
	t.Parallel()
	majors := sandbox.Majors(t)
	pg := &restorablePostgres{Postgres: postgresOf(t, majors[len(majors)-1], nil), t: t}
	s := newScene(t, harness.Config{ProductionTimeouts: true, Postgres: pg.Postgres})
	failover := pg.Major() >= 17
	s.MustDo("slot", "create", fmt.Sprint("--failover=", failover))
	s.deliverAudited(3)
	s.write(2)
	pg.change(s.World, pg.Backup)
	s.Exec(`SELECT pg_switch_wal()`) // the next commits lie beyond the fork
	_, err := connect(t, s.World).Exec(t.Context(), `BEGIN; LOCK relay_state.ledger IN SHARE MODE`)
	s.must(err)
	s.deliverUnrecorded(2, healing)
	old := s.relay // it still has the receipts, and must not write them to the new primary
	s.must(old.Freeze(s.t.Context()))
	pg.change(s.World, pg.Restore)
	s.exits5("this is a restore or a clone", healing)

	pg.change(s.World, pg.Promote)
	s.Exec(`SELECT pg_switch_wal(); CREATE TABLE other (); SELECT pg_switch_wal()`) // and positions do not go back
	s.write(2)
	s.heals("sent=2 rolled_back=2", "rows_compared=4", eventID(6)+" "+eventID(7))
	s.await(`SELECT to_jsonb(s) @> '{"failover": true}' = $1 FROM pg_replication_slots s WHERE NOT temporary`, failover)
	s.must(old.Signal(syscall.SIGCONT))
	old.WaitLog("standing by")
	old.Stop()

	s.loseSlot(1)
	pg.change(s.World, pg.Promote)
	s.heals("sent=1 rolled_back=0")
	s.expect(0, reply{"stored": 10, "rolled_back": 2}, "verify")
}

func TestHealWithSerialIDs(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pg := &restorablePostgres{Postgres: ownPostgres(t, map[string]string{"track_commit_timestamp": "on"}), t: t}
	s := numberedScene(t, pg.Postgres, nil)
	s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot)
	ids := s.writeNumbered(100)
	if s.text(`SELECT array_agg(id ORDER BY id) = array_agg(id ORDER BY ctid) FROM outbox`) == "true" {
		t.Fatal("the table has the rows in order, so the test shows nothing")
	}
	heals := func(logged string) {
		t.Helper()
		s.relay = s.Start(healing)
		s.relay.WaitLog(logged)
		ids = append(ids, s.writeNumbered(1)...)
		s.ExpectIDs(ids)
		s.WaitConfirmed()
		s.stop()
	}
	heals("sent=100 rolled_back=0 order=exact")

	// failOver rolls back stored events. With ahead, the standby's sequence is past their ids.
	failOver := func(events int, ahead bool) {
		pg.change(s.World, pg.Backup)
		s.Exec(`SELECT pg_switch_wal()`)
		ids = append(ids, s.writeNumbered(events)...)
		s.run()
		s.stop()
		pg.change(s.World, pg.Restore)
		pg.change(s.World, pg.Promote)
		s.Exec(`SELECT pg_switch_wal(); CREATE TEMP TABLE other (); DROP TABLE other; SELECT pg_switch_wal()`) // positions do not go back
		if ahead {
			s.Exec(`SELECT setval('outbox_id_seq', $1::text::bigint)`, ids[len(ids)-1])
		}
	}
	s.predicts("yes, unless the ids")
	failOver(3, true)
	heals("rolled_back=3")

	failOver(50, false)
	refusal := s.exits5("numeric ids can be issued again", healing)
	says(t, "the plan", s.MustDo("repair", "--dry-run"), "SELECT setval(")
	s.followFix(refusal)
	heals("leading")
}
