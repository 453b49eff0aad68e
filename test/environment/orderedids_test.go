package environment

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const insertWithDefaultIDs = `INSERT INTO outbox (topic, payload, created_at) SELECT 'a', '{}', now() FROM generate_series(1, 10)`

func TestOrderedIDsOfANewTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		command []string
		version string
	}{
		"without the flag": {[]string{"setup"}, "4"},
		"setup":            {[]string{"setup", "--ordered-ids"}, "7"},
		"create":           {[]string{"outbox", "create", "--ordered-ids", "--partition-by=day", "--check-function"}, "7"},
		"ddl":              {[]string{"outbox", "ddl", "--ordered-ids"}, "7"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{DDL: []string{}, NoSlot: true})
			if printed := s.MustDo(c.command...); name == "ddl" {
				fixture.TypeInto(t, s.World, printed)
			}
			s.Exec(insertWithDefaultIDs)
			if got := s.Text(`SELECT string_agg(DISTINCT substr(id::text, 15, 1), ',') FROM outbox`); got != c.version {
				t.Errorf("the ids have version %s, want %s", got, c.version)
			}
		})
	}
}

// A large table takes doctor's statement beside a relay and an autovacuum. With both kinds of id it balances, and keeps the short path.
func TestLargeTableSwitchesToOrderedIDs(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	const statement = "DO $$BEGIN SET LOCAL lock_timeout"
	offered := func(w *harness.World) bool { return strings.Contains(harness.Answer(w, "doctor"), "ordered_ids") }
	if offered(harness.New(t, harness.Config{})) {
		t.Error("doctor offers ordered ids to a small table")
	}
	s, _ := fixture.FullScene(t)
	if offered(s.World) {
		t.Error("doctor offers a default to a table whose application draws the ids")
	}
	s.Exec(`ALTER TABLE outbox ALTER id SET DEFAULT gen_random_uuid()`)
	s.Exec(insertWithDefaultIDs)
	s.Run(fixture.NoAudit)
	report := harness.Answer(s.World, "doctor")
	harness.Says(t, "doctor", report, "ok    ordered_ids")
	fixture.AppointAdministrator(s.World) // later, its own lock would cancel the autovacuum
	s.Exec(`ALTER TABLE outbox SET (autovacuum_enabled = true, autovacuum_vacuum_insert_threshold = 1,
		autovacuum_vacuum_cost_limit = 1, autovacuum_vacuum_cost_delay = 100)`)
	s.Exec(`ALTER SYSTEM SET autovacuum = on`)
	s.Exec(`ALTER SYSTEM SET autovacuum_naptime = 1`)
	s.Exec(`SELECT pg_reload_conf()`)
	s.Await(`EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE relation = 'outbox'::regclass AND backend_type = 'autovacuum worker')`)
	_, offer, _ := strings.Cut(report, "ok    ordered_ids")
	fixture.PasteStatement(t, s.World, offer, statement)
	s.Exec(`ALTER TABLE outbox SET (autovacuum_enabled = false)`)
	if offered(s.World) {
		t.Error("doctor offers ordered ids again")
	}
	s.Exec(insertWithDefaultIDs)
	s.WaitConfirmed()

	s.LoseSlot(0)
	s.Exec(insertWithDefaultIDs)
	s.ResumesShort()
	if got := s.Text(`SELECT count(*) FROM outbox WHERE substr(id::text, 15, 1) = '7' AND payload = '{}'`); got != "20" {
		t.Errorf("%s ids of version 7, want 20", got)
	}
	s.Written += 30
	s.ExpectOnce()
	s.Expect(0, fixture.Reply{"stored": s.Written}, "verify")
}
