package commands

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// securityStatement returns the statement of docs/security.md that contains a text.
func securityStatement(t *testing.T, text string) string {
	t.Helper()
	page, err := os.ReadFile(securityPage)
	sandbox.Require(t, err)
	found := regexp.MustCompile("```sql\n(.*" + regexp.QuoteMeta(text) + ".*)\n```").FindSubmatch(page)
	if found == nil {
		t.Fatalf("%s has no statement with %s", securityPage, text)
	}
	return string(found[1])
}

// denies reports whether PostgreSQL refuses a statement to a role for lack of a privilege.
func (p *doctorWorld) denies(role, statement string) bool {
	p.Helper()
	_, err := p.db.Exec(p.Context(), `SET LOCAL ROLE `+role+`; `+statement)
	if refusal, is := errors.AsType[*pgconn.PgError](err); is && refusal.Code == "42501" {
		return true
	}
	sandbox.Require(p.T, err)
	return false
}

// Default privileges open a new table and each of its partitions to the roles of a Data API.
func TestDoctorSeesWhoCanReachTheOutbox(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil) // on the shared server, every other test's doctor would see these roles
	role := newRole(t, pg, "REPLICATION")
	p := newDoctorWorld(t, administeredDatabase(t, pg, "shop"), role).settle()
	p.sql(`CREATE ROLE anon; CREATE ROLE authenticated; GRANT anon TO CURRENT_USER`,
		`GRANT USAGE ON SCHEMA `+p.name+` TO anon, authenticated`,
		`ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO anon, authenticated`)
	p.partitionByDay()
	wantWarning := func(text string) {
		t.Helper()
		for _, command := range []string{"doctor", "setup"} {
			got := relay(t, p.environ(p.database), command)
			said := strings.Join(strings.Fields(got.stdout+got.stderr), " ")
			warns := strings.Contains(said, "REVOKE ALL") && strings.Contains(said, "SECURITY DEFINER")
			if got.code != exitOK || warns != (text != "") || !strings.Contains(said, text) {
				t.Fatalf("want %q from %s: %+v", text, command, got)
			}
		}
	}
	wantWarning("(anon, authenticated) can read, insert, update and delete events")

	// The REVOKE breaks a client's write whose trigger inserts the event, until the manual's statement has run.
	const order = `INSERT INTO public.orders DEFAULT VALUES`
	p.sql(`CREATE TABLE public.orders ()`,
		`CREATE FUNCTION record_order() RETURNS trigger LANGUAGE plpgsql AS
			$$BEGIN INSERT INTO `+p.name+`.outbox (topic, payload) VALUES ('order', '{}'); RETURN NULL; END$$`,
		`CREATE TRIGGER record AFTER INSERT ON public.orders EXECUTE FUNCTION record_order()`)
	p.sql(p.fixAbout("table_access"))
	wantWarning("")
	if !p.denies("anon", `DELETE FROM outbox`) || !p.denies("anon", order) {
		t.Error("anon still reaches the outbox")
	}
	p.sql(securityStatement(t, "SECURITY DEFINER"))
	if p.denies("anon", order) {
		t.Error("the trigger cannot insert the event")
	}

	p.sql(`GRANT UPDATE, DELETE ON outbox TO anon`)
	wantWarning("(anon) can update and delete events")
	p.sql(`GRANT INSERT ON outbox TO anon; ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`)
	wantWarning("")
	p.sql(`CREATE POLICY anybody ON outbox FOR INSERT WITH CHECK (true)`)
	wantWarning("(anon) can insert events")
}
