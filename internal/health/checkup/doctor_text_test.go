package checkup

import (
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
)

func TestDoctorEndsWithWhatNeedsAttentionOnlyOnATerminal(t *testing.T) {
	t.Parallel()
	database, err := pgx.ParseConfig("postgres://db/shop")
	if err != nil {
		t.Fatal(err)
	}
	check := func(server string, level finding.Level, text, fix string) (c DoctorCheck) {
		c.Server, c.Level, c.Text, c.Fix = server, level, text, fix
		return c
	}
	mixed := []DoctorCheck{
		check(onPostgres, finding.Fail, "role", "grant"), check(onPostgres, finding.OK, "table", ""),
		check(onNATS, finding.Warn, "storage", "edit"), check(onNATS, finding.OK, "version", ""),
	}
	landmarks := regexp.MustCompile(`(?m)^(PostgreSQL|NATS|Needs attention)|(role|grant|table|storage|edit|version)$`)
	for _, c := range []struct {
		name   string
		width  int
		checks []DoctorCheck
		want   string
	}{
		{"pipe", 0, mixed, "PostgreSQL, role, grant, table, NATS, storage, edit, version"},
		{"terminal", 80, mixed, "PostgreSQL, table, NATS, version, Needs attention, NATS, storage, edit, PostgreSQL, role, grant"},
		{"all passed", 80, mixed[1:2], "PostgreSQL, table"},
		{"none passed", 80, mixed[:1], "Needs attention, PostgreSQL, role, grant"},
	} {
		var b strings.Builder
		if err := PrintDoctor(&b, human.OutputStyle{Width: c.width}, servers.Config{Database: database}, &DoctorReport{Checks: c.checks}); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(landmarks.FindAllString(b.String(), -1), ", "); got != c.want {
			t.Errorf("%s: got %s, want %s:\n%s", c.name, got, c.want, &b)
		}
	}
}
