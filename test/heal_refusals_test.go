package test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestHealRefuses(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, nil)
	for reason, cause := range map[string]func(*scene){
		"relay slot drop": func(s *scene) {
			s.createSlotBySQL()
			s.MustDo("slot", "drop")
		},
		"the stream was recreated": func(s *scene) {
			config := s.Stream().CachedInfo().Config
			s.must(s.JS.DeleteStream(s.t.Context(), s.StreamName))
			_, err := s.JS.CreateStream(s.t.Context(), config)
			s.must(err)
		},
		"out of the publication": func(s *scene) { s.writeUnpublished(1) },
		"state is not available": func(s *scene) { s.Exec(`DROP SCHEMA relay_state CASCADE`) },
		"has lost 2 events":      func(s *scene) { s.must(s.Stream().Purge(s.t.Context())) },
		"can never be stored": func(s *scene) {
			s.Exec(`ALTER TABLE outbox DROP CONSTRAINT relay_can_store`)
			s.writeTo("outbox", "bad topic", 1)
		},
	} {
		t.Run(reason, func(t *testing.T) {
			s := newScene(t, harness.Config{Postgres: pg})
			s.deliver(2, noAudit)
			s.loseSlot(1)
			cause(s)
			refusal := s.exits5(reason, healing)
			s.await(`NOT EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database())`)
			s.followFix(refusal)
			if reason == "state is not available" { // it was erased, so the repair could not tell the row from a pre-existing one
				s.MustDo("repair", "--where=true", "--yes")
			}
			if reason == "can never be stored" {
				s.resumes(eventIDs(1, s.written-1))
			} else {
				s.resumes(eventIDs(1, s.written))
			}
		})
	}
	t.Run("as doctor predicts", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg})
		s.writeUnpublished(1)
		s.predicts("no: a table was out of the publication")
	})
	t.Run("withheld rows", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg, Flags: []string{"--table=public.second"}, DDL: []string{
			`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text, payload jsonb, created_at timestamptz); CREATE TABLE second (LIKE outbox)`,
		}})
		s.deliver(1, noAudit)
		s.loseSlot(1)
		s.Exec(`ALTER PUBLICATION ` + s.Publication + ` DROP TABLE second`)
		s.writeTo("second", "a", 1)
		s.followFix(s.exits5("withholds rows", healing))
		s.resumes(eventIDs(1, 3))
	})
	t.Run("privileges", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg})
		s.Exec(`CREATE ROLE healer LOGIN REPLICATION PASSWORD 'secret'; GRANT USAGE ON SCHEMA relay_state TO healer;
			GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA relay_state TO healer; ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`)
		address, err := url.Parse(s.Database)
		s.must(err)
		address.User = url.UserPassword("healer", "secret")
		as := "--database-url=" + address.String()
		says(t, "doctor", answer(s.World, "doctor", "--json", as), "heal a failover? no: healer may not read")
		s.loseSlot(2)
		s.paste(s.exits5("may not read", healing, as))
		s.paste(s.exits5("row level security", healing, as))
		s.relay = s.Start(healing, as)
		s.relay.WaitLog("leading")
		s.resumes(eventIDs(1, 2))
	})
	t.Run("a reused id", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg, DDL: []string{keylessTable}})
		s.deliver(1, noAudit)
		s.loseSlot(0)
		s.Exec(`DELETE FROM outbox; INSERT INTO outbox (id, topic, payload) VALUES ('` + eventID(1) + `', 'other', '2')`)
		s.followFix(s.exits5("have the id of another stored event", healing))
		s.resumes([]string{eventID(1), s.text(`SELECT id FROM outbox`)})
	})
	t.Run("but not for older unknown rows, which it does not send", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg, Stream: asWorkQueue})
		s.deliver(2, noAudit)
		s.consume(0)
		s.loseSlot(0)
		s.Exec(`DELETE FROM relay_state.ledger WHERE baseline = ''`)
		s.relay = s.Start(healing)
		s.relay.WaitLog("code=events_unknown events=2")
		s.relay.WaitLog("leading")
		s.deliver(1)
		s.must(harness.Difference(eventIDs(3, 3), s.remaining(2)))
		s.expect(3, reply{"unknown": 2}, "verify")
	})
	t.Run("a loop, until a restart", func(t *testing.T) {
		s := newScene(t, harness.Config{Postgres: pg})
		s.loseSlot(1)
		s.heals()
		s.loseSlot(1)
		s.Exec(`UPDATE relay_state.slots SET value = jsonb_set(value, '{healed}', to_jsonb(array_fill(value->'healed'->0, '{10}')))
			WHERE section = 'heal'`)
		s.followFix(s.exits5("was recreated 10 times", healing))
		s.resumes(eventIDs(1, s.written))
		s.loseSlot(1)
		s.exits5("was recreated 10 times", healing)
		stopPostgres(t, pg, sandbox.Fast)
		startPostgres(t, pg, s.World)
		s.heals()
	})
}

// A standby is promoted beside its primary, which goes on delivering.
func TestCloneIsKeptFromTheStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := startStandbyPair(t, sandbox.PG(t).Major())
	s := sceneOf(t, p.world(t))
	s.MustDo("slot", "create")
	s.deliver(2)
	production, end := s.Conn, s.text(`pg_current_wal_flush_lsn()`)
	clone := p.connect(t, s.Database)
	s.Conn = clone
	s.await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	p.promote(t, s.World, clone)
	s.await(`EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walwriter')`)
	s.write(1)
	s.Conn = production
	s.deliver(2)
	s.stop()
	s.Conn = clone

	there := "--database-url=" + p.on(s.Database)
	s.exits5("this is a clone or a second primary", healing, there)
	if code, _, errs := s.Do("repair", "--yes", there); code != 1 || !strings.Contains(errs, "--take-over") || s.Count() != 4 {
		t.Fatalf("repair: exit %d, %d messages\n%s", code, s.Count(), errs)
	}
	s.expect(0, reply{"sent": 1}, "repair", "--dry-run", "--take-over", there)

	// With a stream of its own it begins from now.
	s.StreamName += "_clone"
	s.MustDo("slot", "create", there)
	s.MustDo("setup", "--change-setup", there)
	s.MustDo("accept", "--only=true", "--yes", there)
	s.deliver(1, there)
	s.ExpectIDs(eventIDs(6, 6))
	s.expect(0, nil, "status", "--relay=", there)
	s.expect(0, reply{"accepted": 3}, "verify", there)
}
