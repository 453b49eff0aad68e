package evidence

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// deliverAudited delivers events, and waits until the audit's horizon has passed them.
func deliverAudited(s *fixture.Scene, n int) {
	s.T.Helper()
	s.Write(n)
	s.Await(`pg_snapshot_xmin(pg_current_snapshot()) > $1::text::xid8`, s.Text(`pg_current_xact_id()`))
	s.Run()
	s.Stop()
	s.Run("--audit-every=100ms")
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon' AND (value->>'sequence')::int = $1)`, s.Written)
	s.Stop()
}

// The cases follow each other, since they share a server: a new slot waits for the transactions of all databases.
func TestHeal(t *testing.T) {
	t.Parallel()
	pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	for name, play := range map[string]func(*fixture.Scene){
		"beyond the horizon": func(s *fixture.Scene) {
			deliverAudited(s, 20)
			predicts(s, "yes")
			s.LoseSlot(2)
			for _, statement := range []string{"BEGIN", "SAVEPOINT a", "RELEASE a", "COMMIT"} {
				s.Exec(statement)
				s.Write(1)
			}
			heals(s, "sent=6 rolled_back=0 order=exact rows_compared=6")
			s.Expect(0, fixture.Reply{"stored": s.Written}, "verify")
			s.Expect(0, nil, "status", "--relay=")
			harness.Says(s.T, "doctor", harness.Answer(s.World, "doctor"), "exact: track_commit_timestamp is on")
			s.Exec(`ALTER TABLE outbox ALTER created_at SET DEFAULT now()`)
			harness.Says(s.T, "doctor", harness.Answer(s.World, "doctor"), "exact between transactions:", "clock_timestamp()")
			s.Exec(`ALTER TABLE outbox ALTER created_at SET DEFAULT clock_timestamp(), ALTER created_at TYPE timestamptz(3)`)
			harness.Says(s.T, "doctor", harness.Answer(s.World, "doctor"), "exact between transactions:")
		},
		"a horizon without its receipts": func(s *fixture.Scene) {
			deliverAudited(s, 3)
			s.Exec(`DELETE FROM relay_state.ledger WHERE baseline = ''`)
			s.LoseSlot(2)
			heals(s, "sent=2", "rows_compared=5")
		},
		"a rewritten table": func(s *fixture.Scene) {
			s.Write(1)
			s.Deliver(1)
			s.LoseSlot(2)
			s.Exec(`ALTER TABLE outbox ADD extra float DEFAULT random()`)
			harness.Says(s.T, "the plan", s.MustDo("repair", "--dry-run"), "perhaps swap events")
			heals(s, "order=approximate")
		},
		"one statement over several pages": func(s *fixture.Scene) {
			s.LoseSlot(0)
			s.Exec(`INSERT INTO outbox (topic, payload, created_at) SELECT 'a', to_jsonb(repeat('x', 900)), now() FROM generate_series(1, 20)`)
			s.Start(fixture.Healing).WaitLog("sent=20 rolled_back=0 order=approximate")
		},
		"beside an open transaction": func(s *fixture.Scene) {
			s.LoseSlot(2)
			writer := harness.Connect(s.T, s.World)
			_, err := writer.Exec(s.T.Context(), `BEGIN; SELECT pg_current_xact_id()`)
			s.Must(err)
			s.Relay = s.Start(fixture.Healing)
			s.Relay.WaitLog("waiting for running transactions")
			_, out, _ := s.Do("status", "--relay=")
			listing := regexp.MustCompile(`SELECT pid, .*;`).FindString(out)
			if harness.Says(s.T, "status", out, "is being recreated"); strings.Contains(out, "relay repair") || listing == "" {
				s.T.Fatalf("status advises:\n%s", out)
			}
			s.Await(`$1 IN (SELECT pid FROM (`+strings.TrimSuffix(listing, ";")+`) AS listed)`, writer.PgConn().PID())
			s.Must(writer.Close(s.T.Context()))
			s.ExpectIDs(fixture.EventIDs(1, 2))
		},
		"a stale slot": func(s *fixture.Scene) {
			s.Exec(`SELECT pg_copy_logical_replication_slot($1, 'kept')`, s.Slot)
			s.LoseSlot(2)
			heals(s)
			s.LoseSlot(2)
			s.Exec(`SELECT pg_copy_logical_replication_slot('kept', $1), pg_drop_replication_slot('kept')`, s.Slot)
			exits5(s, "is stale")
			harness.Says(s.T, "the plan", s.MustDo("repair", "--dry-run"), "with its pending events")
			s.Expect(0, fixture.Reply{"sent": 2, "slot_created": true}, "repair", "--dry-run")
			heals(s, "sent=2")
		},
		"recreated by a failover manager": func(s *fixture.Scene) {
			for range 2 { // at first the stream has no message that would give the new slot away
				s.LoseSlot(2)
				s.CreateSlotBySQL()
				s.Write(1)
				heals(s, "sent=3", "the repair drops the slot with its pending events")
			}
		},
		"a copy of the slot stays": func(s *fixture.Scene) {
			s.Exec(`CREATE TABLE other ()`)
			s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)
			s.Exec(`BEGIN`)
			s.Write(2)
			s.Exec(`DELETE FROM outbox; COMMIT`) // only this slot can deliver them
			s.Deliver(1, fixture.Healing)
			s.ExpectIDs(fixture.EventIDs(1, 3))
		},
		"a recreated slot that has skipped nothing stays, without a gap": func(s *fixture.Scene) {
			needsSightings(s.T)
			s.LoseSlot(0)
			s.CreateSlotBySQL()
			s.Deliver(1, fixture.Healing)
			s.Expect(0, nil, "status", "--relay=")
			if log := s.Relay.Log(); strings.Contains(log, "slot_repaired") {
				s.T.Errorf("the slot was replaced:\n%s", log)
			}
		},
		"killed at each step": func(s *fixture.Scene) {
			s.LoseSlot(20)
			d := &disaster{World: s.World, t: s.T}
			for _, moment := range []func() <-chan struct{}{
				func() <-chan struct{} { return d.statement("r") },
				func() <-chan struct{} { return d.publish(10) },
				func() <-chan struct{} { return d.statement("s") },
			} {
				healUntil(s, moment()).Crash()
				s.PGProxy.OnPg(nil)
				s.NATSProxy.OnNATS(nil)
				s.PGProxy.Cut()
				s.NATSProxy.Cut()
				s.Write(1)
			}
			s.Relay = s.Start(fixture.Healing)
			s.WaitCount(s.Written)
			s.ExpectIDs(fixture.EventIDs(1, s.Written))
		},
		"frozen": func(s *fixture.Scene) {
			s.LoseSlot(20)
			frozen := healUntil(s, (&disaster{World: s.World, t: s.T}).publish(10), "--session-timeout="+fixture.Unhurried(2*time.Second).String())
			s.Must(frozen.Freeze(s.T.Context()))
			s.NATSProxy.Release()
			heals(s)
			s.Must(frozen.Signal(syscall.SIGCONT))
			frozen.WaitLog("standing by")
			s.Deliver(1)
			s.ExpectIDs(fixture.EventIDs(1, s.Written))
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "beyond the horizon" {
				sandbox.Raced(t)
			}
			play(fixture.NewScene(t, harness.Config{Postgres: pg}))
		})
	}
}

func TestHealInvalidatedSlot(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, map[string]string{"max_slot_wal_keep_size": "16MB"})})
	s.Deliver(2)
	s.Stop()
	s.Write(3)
	fixture.InvalidateSlot(t, s.World)
	plan := s.MustDo("repair", "--dry-run")
	heals(s, "sent=3")
	if said := plan + s.Relay.Log(); strings.Contains(said, "with its pending events") {
		t.Errorf("an invalidated slot has no pending events:\n%s", said)
	}
}

// A promoted standby lacks the slot, the last stored events, and the receipts of some others.
func TestHealAfterFailover(t *testing.T) {
	t.Parallel()
	majors := sandbox.Majors(t)
	pg := &restorablePostgres{Postgres: harness.PostgresOf(t, majors[len(majors)-1], nil), t: t}
	s := fixture.NewScene(t, harness.Config{ProductionTimeouts: true, Postgres: pg.Postgres})
	failover := pg.Major() >= 17
	s.MustDo("slot", "create", fmt.Sprint("--failover=", failover))
	deliverAudited(s, 3)
	s.Write(2)
	pg.change(s.World, pg.Backup)
	s.Exec(`SELECT pg_switch_wal()`) // the next commits lie beyond the fork
	_, err := harness.Connect(t, s.World).Exec(t.Context(), `BEGIN; LOCK relay_state.ledger IN SHARE MODE`)
	s.Must(err)
	s.DeliverUnrecorded(2, fixture.Healing)
	old := s.Relay // it still has the receipts, and must not write them to the new primary
	s.Must(old.Freeze(s.T.Context()))
	pg.change(s.World, pg.Restore)
	exits5(s, "this is a restore or a clone", fixture.Healing)

	pg.change(s.World, pg.Promote)
	s.Exec(`SELECT pg_switch_wal(); CREATE TABLE other (); SELECT pg_switch_wal()`) // and positions do not go back
	s.Write(2)
	heals(s, "sent=2 rolled_back=2", "rows_compared=4", fixture.EventID(6)+" "+fixture.EventID(7))
	s.Await(`SELECT to_jsonb(s) @> '{"failover": true}' = $1 FROM pg_replication_slots s WHERE NOT temporary`, failover)
	s.Must(old.Signal(syscall.SIGCONT))
	old.WaitLog("standing by")
	old.Stop()

	s.LoseSlot(1)
	pg.change(s.World, pg.Promote)
	heals(s, "sent=1 rolled_back=0")
	s.Expect(0, fixture.Reply{"stored": 10, "rolled_back": 2}, "verify")
}

func TestHealWithSerialIDs(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pg := &restorablePostgres{Postgres: harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"}), t: t}
	s := numberedScene(t, pg.Postgres, nil)
	s.Exec(`SELECT pg_drop_replication_slot($1)`, s.Slot)
	ids := writeNumbered(s, 100)
	if s.Text(`SELECT array_agg(id ORDER BY id) = array_agg(id ORDER BY ctid) FROM outbox`) == "true" {
		t.Fatal("the table has the rows in order, so the test shows nothing")
	}
	heals := func(logged string) {
		t.Helper()
		s.Relay = s.Start(fixture.Healing)
		s.Relay.WaitLog(logged)
		ids = append(ids, writeNumbered(s, 1)...)
		s.ExpectIDs(ids)
		s.WaitConfirmed()
		s.Stop()
	}
	heals("sent=100 rolled_back=0 order=exact")

	// failOver rolls back stored events. With ahead, the standby's sequence is past their ids.
	failOver := func(events int, ahead bool) {
		pg.change(s.World, pg.Backup)
		s.Exec(`SELECT pg_switch_wal()`)
		ids = append(ids, writeNumbered(s, events)...)
		s.Run()
		s.Stop()
		pg.change(s.World, pg.Restore)
		pg.change(s.World, pg.Promote)
		s.Exec(`SELECT pg_switch_wal(); CREATE TEMP TABLE other (); DROP TABLE other; SELECT pg_switch_wal()`) // positions do not go back
		if ahead {
			s.Exec(`SELECT setval('outbox_id_seq', $1::text::bigint)`, ids[len(ids)-1])
		}
	}
	predicts(s, "yes, unless the ids")
	failOver(3, true)
	heals("rolled_back=3")

	failOver(50, false)
	refusal := exits5(s, "numeric ids can be issued again", fixture.Healing)
	harness.Says(t, "the plan", s.MustDo("repair", "--dry-run"), "SELECT setval(")
	followFix(s, refusal)
	heals("leading")
}
