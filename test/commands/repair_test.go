package commands

import (
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

// repairWorld is a database with an outbox that relay serves, and a role with few rights.
type repairWorld struct {
	*testing.T
	name  string // of slot, publication and stream
	db    *pgx.Conn
	owner []string // the environment of the owner
	few   []string // the environment of the role, which may only log in and replicate
	role  string
}

func newRepairWorld(t *testing.T) *repairWorld {
	t.Helper()
	role := newRole(t, sandbox.PG(t), "REPLICATION") // dropped after the database with its grants
	b, database := &repairWorld{T: t, name: sandbox.Name(t), role: role.Username()}, sandbox.Database(t)
	b.db = superuser(t, database)
	u, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}
	u.User = role
	environ := func(database string) []string {
		return []string{
			"RELAY_DATABASE_URL=" + database, "NATS_URL=" + sandbox.JetStream(t).URL(), "RELAY_SLOT=" + b.name, "RELAY_PUBLICATION=" + b.name,
			"RELAY_STREAM=" + b.name, "RELAY_SUBJECT=" + b.name + ".{topic}",
		}
	}
	b.owner, b.few = environ(database), environ(u.String())
	if got := relay(t, b.owner, "setup"); got.code != exitOK {
		t.Fatalf("relay setup: %+v", got)
	}
	return b
}

func (b *repairWorld) sql(statements ...string) {
	b.Helper()
	for _, sql := range statements {
		if _, err := b.db.Exec(b.Context(), sql); err != nil {
			b.Fatalf("%s: %v", sql, err)
		}
	}
}

// A repair says what is wrong before it asks or changes anything, and each line that it prints helps.
func TestRepairRefuses(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newRepairWorld(t)
	// refused expects a command to fail with these texts, and returns the SQL that it advises. b.sql then pastes that.
	refused := func(environ []string, command string, wants ...string) (fix string) {
		t.Helper()
		got := relay(t, environ, command)
		for _, want := range wants {
			if got.code != exitFailed || !strings.Contains(got.stderr, want) || got.stdout != "" {
				t.Errorf("relay %s: %+v, want %q", command, got, want)
			}
		}
		_, fix, _ = strings.Cut(got.stderr, "in psql: ")
		return fix
	}
	b.sql(`INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'x', '{}')`)
	for _, command := range []string{"verify", "repair --yes"} {
		refused(b.few, command, b.role+" may not read public.outbox", "GRANT SELECT")
	}
	b.sql(refused(b.few, "verify", "GRANT SELECT"))
	refused(b.owner, "repair --yes --slot typo", `publication "`+b.name+`" is used with slot "`+b.name+`"`, "--slot "+b.name)
	refused(b.owner, "repair --yes --change-setup --publication typo", `slot "`+b.name+`" is used with publication "`+b.name+`"`, "--publication "+b.name)
	b.sql(`SELECT pg_drop_replication_slot('`+b.name+`')`, `DROP PUBLICATION `+b.name)
	b.sql(refused(b.few, "repair --yes", "cannot make the publication", "CREATE PUBLICATION"))
	// The mark went with the publication, and the role cannot read the ledger: nothing says whether the row is owed.
	if got := relay(t, b.few, "repair --yes"); got.code != exitVerdict || !strings.Contains(got.stdout, `slot "`+b.name+`" is made`) {
		t.Errorf("repair: %+v", got)
	}
}

// A role that owns nothing repairs a lost slot. It may not note that nothing is missing, until it is granted relay's
// state.
func TestRepairWithoutOwnership(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newRepairWorld(t)
	b.sql(`GRANT SELECT ON outbox TO `+b.role, `INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'x', '{}')`,
		`SELECT pg_drop_replication_slot('`+b.name+`')`)
	got := relay(t, b.few, "repair --yes")
	if got.code != exitOK || !strings.Contains(got.stdout, "cannot record") || strings.Contains(got.stdout, "DO $") {
		t.Fatalf("repair: %+v", got)
	}
	b.sql(state.GrantSQL(b.role))
	if got := relay(t, b.few, "repair --yes"); got.code != exitOK || strings.Contains(got.stdout, "cannot record") {
		t.Fatalf("repair with the grant: %+v", got)
	}
	if status := relay(t, b.owner, "status --relay="); strings.Contains(status.stdout, "another slot served the table") {
		t.Errorf("after the second repair:\n%s", status.stdout)
	}
}
