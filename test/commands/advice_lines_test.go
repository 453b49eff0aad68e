package commands

import (
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// TestPrintedLinesMend types what doctor prints, as it stands, where database, schema, table, publication and role have
// names that a stranger might have chosen. Each line has to mend what it is printed for, in the hands of an
// administrator who is no superuser.
func TestPrintedLinesMend(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const odd = `It's "$(exit 9)"; \ `
	const publication = odd + "3" // a variable loses its outer blanks
	quoted := func(name string) string { return pgx.Identifier{name}.Sanitize() }
	pg := sandbox.PG(t)
	first, role := newRole(t, pg, "REPLICATION"), odd+sandbox.Name(t)
	afterwards(t, pg.URL("postgres"), `DROP ROLE IF EXISTS `+quoted(role))
	p := newDoctorWorld(t, administeredDatabase(t, pg, odd+sandbox.Name(t)), first)
	p.sql(`CREATE ROLE ` + quoted(role) + ` LOGIN PASSWORD 'secret-of-the-role'`)
	table := outbox.Table{Schema: odd, Name: odd + "2"}
	p.sql(`ALTER SCHEMA `+p.name+` RENAME TO `+quoted(odd), `SET search_path = `+quoted(odd),
		`ALTER TABLE outbox RENAME TO `+quoted(table.Name))
	p.env = append(p.env, "RELAY_TABLE="+table.String(), "RELAY_PUBLICATION="+publication)
	p.settle()
	p.role = url.UserPassword(role, "secret-of-the-role")
	server := superuser(t, pg.URL("postgres"))
	for _, code := range []string{"role_without_replication", "table_not_readable", "state_unavailable"} {
		p.mend(code, server)
	}

	alter := `ALTER PUBLICATION ` + quoted(publication)
	for _, c := range []struct{ code, sick string }{
		{"publication_without_insert", alter + ` SET (publish = '')`},
		{"publication_more_operations", alter + ` SET (publish = 'insert, delete')`},
		{"table_not_published", alter + ` DROP TABLE ` + table.SQL()},
		{"slot_unmarked", `COMMENT ON PUBLICATION ` + quoted(publication) + ` IS NULL; DELETE FROM relay_state.slots WHERE section = 'mark'`},
		{"slot_missing", `SELECT pg_drop_replication_slot('` + p.name + `')`},
		{"column_nullable", `ALTER TABLE ` + table.SQL() + ` ALTER topic DROP NOT NULL`},
		{"id_not_unique", `ALTER TABLE ` + table.SQL() + ` DROP CONSTRAINT outbox_pkey`},
		{"table_unchecked", `ALTER TABLE ` + table.SQL() + ` DROP CONSTRAINT ` + outbox.CheckName},
		{"publication_missing", `DROP PUBLICATION ` + quoted(publication)},
		{"table_missing", `DROP TABLE ` + table.SQL()},
	} {
		execWhenReleased(t, p.db, c.sick)
		p.mend(c.code, server)
	}
}

// mend types what doctor prints for a code, and sees it gone. Only a statement that asks for it goes to the
// connection of a superuser.
func (p *doctorWorld) mend(code string, asSuperuser *pgx.Conn) {
	p.Helper()
	is := func(c checkup.DoctorCheck) bool { return string(c.Code) == code }
	_, report, _ := p.doctor()
	at := slices.IndexFunc(report.Checks, is)
	if at < 0 {
		p.Fatalf("doctor does not find %s", code)
	}
	fix := report.Checks[at].Fix
	switch {
	case strings.HasPrefix(fix, "relay "):
		p.typeIn(fix)
	case strings.HasSuffix(fix, "-- as a superuser"):
		_, err := asSuperuser.Exec(p.Context(), fix)
		sandbox.Require(p.T, err)
	default:
		p.sql(fix)
	}
	if _, report, _ = p.doctor(); slices.ContainsFunc(report.Checks, is) {
		p.Fatalf("%s is still there after %s", code, fix)
	}
}

// typeIn gives a line to a shell, and runs the relay commands that the shell makes of it.
func (p *doctorWorld) typeIn(line string) {
	p.Helper()
	out, err := exec.CommandContext(p.Context(), "sh", "-c", `relay() { printf '%s\0' "$@"; printf '\n\0'; }; `+line).Output() //nolint:gosec // that is the test
	if err != nil {
		p.Fatalf("a shell refuses %s: %v", line, err)
	}
	for command := range strings.SplitSeq(strings.TrimSuffix(string(out), "\x00\n\x00"), "\x00\n\x00") {
		words := strings.Split(command, "\x00")
		if words[0] == "repair" {
			words = append(words, "--yes") // nobody answers here
		}
		if got := relay(p.T, p.environ(p.database), "", words...); got.code != exitOK {
			p.Fatalf("%s: %+v", line, got)
		}
	}
}
