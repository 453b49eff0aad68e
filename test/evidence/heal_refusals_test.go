package evidence

import (
	"net/url"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func TestHealRefuses(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil)
	for reason, cause := range map[string]func(*fixture.Scene){
		"relay slot drop": func(s *fixture.Scene) {
			s.CreateSlotBySQL()
			s.MustDo("slot", "drop")
		},
		"the stream was recreated": func(s *fixture.Scene) {
			config := s.Stream().CachedInfo().Config
			s.Must(s.JS.DeleteStream(s.T.Context(), s.StreamName))
			_, err := s.JS.CreateStream(s.T.Context(), config)
			s.Must(err)
		},
		"out of the publication": func(s *fixture.Scene) { s.WriteUnpublished(1) },
		"state is not available": func(s *fixture.Scene) { s.Exec(`DROP SCHEMA relay_state CASCADE`) },
		"has lost 2 events":      func(s *fixture.Scene) { s.Must(s.Stream().Purge(s.T.Context())) },
		"can never be stored": func(s *fixture.Scene) {
			s.Exec(`ALTER TABLE outbox DROP CONSTRAINT relay_can_store`)
			s.WriteTo("outbox", "bad topic", 1)
		},
	} {
		t.Run(reason, func(t *testing.T) {
			s := fixture.NewScene(t, harness.Config{Postgres: pg})
			s.Deliver(2, fixture.NoAudit)
			s.LoseSlot(1)
			cause(s)
			refusal := exits5(s, reason, fixture.Healing)
			s.Await(`NOT EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database())`)
			followFix(s, refusal)
			if reason == "state is not available" { // it was erased, so the repair could not tell the row from a pre-existing one
				s.MustDo("repair", "--where=true", "--yes")
			}
			if reason == "can never be stored" {
				resumes(s, fixture.EventIDs(1, s.Written-1))
			} else {
				resumes(s, fixture.EventIDs(1, s.Written))
			}
		})
	}
	t.Run("as doctor predicts", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg})
		s.WriteUnpublished(1)
		predicts(s, "no: a table was out of the publication")
	})
	t.Run("withheld rows", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg, Flags: []string{"--table=public.second"}, DDL: []string{
			`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text, payload jsonb, created_at timestamptz); CREATE TABLE second (LIKE outbox)`,
		}})
		s.Deliver(1, fixture.NoAudit)
		s.LoseSlot(1)
		s.Exec(`ALTER PUBLICATION ` + s.Publication + ` DROP TABLE second`)
		s.WriteTo("second", "a", 1)
		followFix(s, exits5(s, "withholds rows", fixture.Healing))
		resumes(s, fixture.EventIDs(1, 3))
	})
	t.Run("privileges", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg})
		s.Exec(`CREATE ROLE healer LOGIN REPLICATION PASSWORD 'secret'; GRANT USAGE ON SCHEMA relay_state TO healer;
			GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA relay_state TO healer; ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`)
		address, err := url.Parse(s.Database)
		s.Must(err)
		address.User = url.UserPassword("healer", "secret")
		as := "--database-url=" + address.String()
		harness.Says(t, "doctor", harness.Answer(s.World, "doctor", "--json", as), "heal a failover? no: healer may not read")
		s.LoseSlot(2)
		paste(s, exits5(s, "may not read", fixture.Healing, as))
		paste(s, exits5(s, "row level security", fixture.Healing, as))
		s.Relay = s.Start(fixture.Healing, as)
		s.Relay.WaitLog("leading")
		resumes(s, fixture.EventIDs(1, 2))
	})
	t.Run("a reused id", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg, DDL: []string{fixture.KeylessTable}})
		s.Deliver(1, fixture.NoAudit)
		s.LoseSlot(0)
		s.Exec(`DELETE FROM outbox; INSERT INTO outbox (id, topic, payload) VALUES ('` + fixture.EventID(1) + `', 'other', '2')`)
		followFix(s, exits5(s, "have the id of another stored event", fixture.Healing))
		resumes(s, []string{fixture.EventID(1), s.Text(`SELECT id FROM outbox`)})
	})
	t.Run("but not for older unknown rows, which it does not send", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: harness.AsWorkQueue})
		s.Deliver(2, fixture.NoAudit)
		s.Consume(0)
		s.LoseSlot(0)
		s.Exec(`DELETE FROM relay_state.ledger WHERE baseline = ''`)
		s.Relay = s.Start(fixture.Healing)
		s.Relay.WaitLog("code=events_unknown events=2")
		s.Relay.WaitLog("leading")
		s.Deliver(1)
		s.Must(harness.Difference(fixture.EventIDs(3, 3), remaining(s, 2)))
		s.Expect(3, fixture.Reply{"unknown": 2}, "verify")
	})
	t.Run("a loop, until a restart", func(t *testing.T) {
		s := fixture.NewScene(t, harness.Config{Postgres: pg})
		s.LoseSlot(1)
		heals(s)
		s.LoseSlot(1)
		s.Exec(`UPDATE relay_state.slots SET value = jsonb_set(value, '{healed}', to_jsonb(array_fill(value->'healed'->0, '{10}')))
			WHERE section = 'heal'`)
		followFix(s, exits5(s, "was recreated 10 times", fixture.Healing))
		resumes(s, fixture.EventIDs(1, s.Written))
		s.LoseSlot(1)
		exits5(s, "was recreated 10 times", fixture.Healing)
		harness.StopPostgres(t, pg, sandbox.Fast)
		harness.StartPostgres(t, pg, s.World)
		heals(s)
	})
}

// A standby is promoted beside its primary, which goes on delivering.
func TestCloneIsKeptFromTheStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := harness.StartStandbyPair(t, sandbox.PG(t).Major())
	s := fixture.SceneOf(t, p.World(t))
	s.MustDo("slot", "create")
	s.Deliver(2)
	production, end := s.Conn, s.Text(`pg_current_wal_flush_lsn()`)
	clone := p.Connect(t, s.Database)
	s.Conn = clone
	s.Await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	p.Promote(t, s.World, clone)
	s.Await(`EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walwriter')`)
	s.Write(1)
	s.Conn = production
	s.Deliver(2)
	s.Stop()
	s.Conn = clone

	there := "--database-url=" + p.On(s.Database)
	exits5(s, "this is a clone or a second primary", fixture.Healing, there)
	if code, _, errs := s.Do("repair", "--yes", there); code != 1 || !strings.Contains(errs, "--take-over") || s.Count() != 4 {
		t.Fatalf("repair: exit %d, %d messages\n%s", code, s.Count(), errs)
	}
	s.Expect(0, fixture.Reply{"sent": 1}, "repair", "--dry-run", "--take-over", there)

	// With a stream of its own it begins from now.
	s.StreamName += "_clone"
	s.MustDo("slot", "create", there)
	s.MustDo("setup", "--change-setup", there)
	s.MustDo("accept", "--only=true", "--yes", there)
	s.Deliver(1, there)
	s.ExpectIDs(fixture.EventIDs(6, 6))
	s.Expect(0, nil, "status", "--relay=", there)
	s.Expect(0, fixture.Reply{"accepted": 3}, "verify", there)
}
