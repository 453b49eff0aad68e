package environment

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// From PostgreSQL 19 on, a server with wal_level = replica writes the WAL for logical decoding while it has a logical
// slot. So it stops doing that when relay's slot is lost.
func TestVersionsWithWALLevelReplica(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	major := slices.Max(sandbox.Majors(t))
	if major < 19 {
		t.Skip("wal_level = replica needs PostgreSQL 19")
	}
	s := fixture.NewScene(t, harness.Config{Postgres: harness.PostgresOf(t, major, map[string]string{"wal_level": "replica"})})
	s.Deliver(3, fixture.NoAudit)
	s.Expect(0, nil, "doctor")

	s.LoseSlot(2)
	s.Await(`current_setting('effective_wal_level') = 'replica'`)
	s.Write(2)
	s.Relay = s.Start(fixture.Healing)
	s.Relay.WaitLog("code=slot_repaired")
	s.Deliver(2)
	s.ExpectIDs(fixture.EventIDs(1, 9))
	s.Expect(0, nil, "verify")
}

// A value of output_plugin_libraries replaces the default, which has pgoutput.
func TestVersionsWithoutPgoutputAmongThePlugins(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Postgres: harness.PostgresOf(t, slices.Max(sandbox.Majors(t)), nil)})
	if s.Text(`current_setting('output_plugin_libraries', true) IS NULL`) == "true" {
		t.Skip("this server has no output_plugin_libraries")
	}
	s.Exec(`ALTER SYSTEM SET output_plugin_libraries = wal2json, "other; 'plugin'"`)
	s.Exec(`SELECT pg_reload_conf()`)
	s.Await(`current_setting('output_plugin_libraries') NOT LIKE '%pgoutput%'`)
	before := s.Text(`current_setting('output_plugin_libraries')`)
	s.Write(1)

	relay := s.Start()
	s.EndsWith(relay, 1)
	if log := relay.Log(); strings.Contains(log, "ALTER ROLE") || !strings.Contains(log, "output_plugin_libraries") {
		t.Errorf("relay run blames the role, or does not name the setting:\n%s", log)
	}

	s.Exec(`CREATE ROLE relay LOGIN REPLICATION PASSWORD 'of-the-role' IN ROLE pg_monitor`) // as in the checklist
	code, report, _ := s.Do("doctor", "--database-url", s.Database+"&user=relay&password=of-the-role")
	fix := regexp.MustCompile(`(ALTER SYSTEM SET output_plugin_libraries .*;) (SELECT pg_reload_conf\(\);)`).FindStringSubmatch(report)
	if code != 3 || fix == nil {
		t.Fatalf("doctor exits with %d:\n%s", code, report)
	}
	s.Exec(fix[1])
	s.Exec(fix[2])
	s.Await(`current_setting('output_plugin_libraries') = $1`, before+", pgoutput")
	s.Expect(0, nil, "doctor")
	s.Run()
	s.ExpectIDs(fixture.EventIDs(1, 1))
}
