package app

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
)

// Default privileges, as Supabase has them, open a new table and each of its partitions to the roles of the Data API.
func TestDoctorSeesWhoCanReachTheOutbox(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	database := startPostgres(t, nil).URL("postgres") // on the shared server, every other test's doctor would see these roles
	if _, err := superuser(t, database).Exec(t.Context(), `CREATE ROLE anon; CREATE ROLE authenticated;
		ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated`); err != nil {
		t.Fatal(err)
	}
	w := newWorldOn(t, database, sandbox.JetStream(t).URL(), "--partition-by day")
	exposed := func(want string) (fix string) {
		t.Helper()
		var report checkup.DoctorReport
		got := relay(t, w.env, "doctor --json")
		if err := json.Unmarshal([]byte(got.stdout), &report); err != nil || got.code != exitOK {
			t.Fatalf("%v: %+v", err, got)
		}
		var found checkup.DoctorCheck
		if i := slices.IndexFunc(report.Checks, func(c checkup.DoctorCheck) bool { return c.About == "table_access" }); i >= 0 {
			found = report.Checks[i]
		}
		if (found.Code == finding.TableExposed) != (want != "") || !strings.Contains(found.Text, want) || found.Level == finding.Unknown {
			t.Fatalf("want %q: %+v", want, found)
		}
		return found.Fix
	}
	w.exec(exposed("(anon, authenticated) can read and insert events"))
	exposed("")

	w.exec(`GRANT INSERT ON outbox TO anon; ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`)
	exposed("")
	w.exec(`CREATE POLICY anybody ON outbox FOR INSERT WITH CHECK (true)`)
	exposed("(anon) can insert events")
}
