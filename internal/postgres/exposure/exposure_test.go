package exposure

import (
	"os"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

// Each privilege is found alone, and the printed statement takes it away.
func TestEachPrivilegeIsFoundAndRevoked(t *testing.T) {
	t.Parallel()
	conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
	sandbox.Require(t, err)
	defer conn.Close(t.Context())
	exec := func(sql string) {
		t.Helper()
		_, err := conn.Exec(t.Context(), sql)
		sandbox.Require(t, err)
	}
	examine := func() Exposure {
		t.Helper()
		e, err := OfNames(t.Context(), conn, "closed", `"Parted"`, "absent")
		sandbox.Require(t, err)
		return e
	}
	exec(`CREATE TABLE closed (id int);
		CREATE TABLE "Parted" (id int) PARTITION BY LIST (id);
		CREATE TABLE part PARTITION OF "Parted" DEFAULT`)

	for _, c := range []struct{ grant, table, whoCan string }{
		{`SELECT (id) ON "Parted"`, `public."Parted"`, "every role (PUBLIC) can read"},
		{`INSERT ON part`, "public.part", "every role (PUBLIC) can insert"},
		{`UPDATE (id) ON "Parted"`, `public."Parted"`, "every role (PUBLIC) can update"},
		{`DELETE ON "Parted"`, `public."Parted"`, "every role (PUBLIC) can delete"},
		{`ALL ON part`, "public.part", "every role (PUBLIC) can read, insert, update and delete"},
	} {
		exec("GRANT " + c.grant + " TO PUBLIC")
		e := examine()
		if !e.Found() || e.WhoCan() != c.whoCan || !slices.Equal(e.Tables, []string{c.table}) {
			t.Fatalf("after GRANT %s: %+v", c.grant, e)
		}
		exec(e.Revoke("its users"))
		if e := examine(); e.Found() {
			t.Fatalf("after GRANT %s and the REVOKE: %+v", c.grant, e)
		}
	}

	// Row-level security admits only the commands that have a permissive policy.
	exec(`GRANT ALL ON closed TO PUBLIC;
		ALTER TABLE closed ENABLE ROW LEVEL SECURITY;
		CREATE POLICY anybody ON closed FOR DELETE USING (true)`)
	if e := examine(); !slices.Equal(e.Actions, []string{"delete"}) {
		t.Errorf("with a policy for DELETE: %+v", e)
	}
}

// PostgreSQL gives a role the grants and the policies of every role whose privileges it inherits. The printed line must
// shut the stranger out, and leave the application its access.
func TestMembershipIsFollowed(t *testing.T) {
	t.Parallel()
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: sandbox.PG(t).Major()}) // roles are the cluster's
	sandbox.Require(t, err)
	defer pg.Close()
	conn, err := pgx.Connect(t.Context(), pg.URL("postgres"))
	sandbox.Require(t, err)
	defer conn.Close(t.Context())

	const (
		common = `BEGIN; CREATE ROLE authenticated; CREATE ROLE anonymous; CREATE ROLE "Members"; CREATE ROLE team;
			CREATE ROLE owner; CREATE ROLE app LOGIN BYPASSRLS; CREATE TABLE events AS SELECT 1 AS id;
			ALTER TABLE events OWNER TO owner; GRANT SELECT ON events TO app;`
		member  = `GRANT "Members" TO team; GRANT team TO authenticated;`
		secured = `GRANT SELECT ON events TO authenticated; ALTER TABLE events ENABLE ROW LEVEL SECURITY;`
		policy  = `CREATE POLICY members ON events TO "Members" USING (true);`
	)
	for _, c := range []struct {
		name, stranger, setUp string
		reaches               bool
	}{
		{"the name at Neon", "anonymous", `GRANT ALL ON events TO anonymous`, true},
		{"a grant to a group", "authenticated", member + `GRANT SELECT ON events TO "Members"`, true},
		{"a column's grant to a group", "authenticated", member + `GRANT SELECT (id) ON events TO "Members"`, true},
		{"a policy for a group", "authenticated", member + secured + policy, true},
		{"a policy for another group", "authenticated", secured + policy, false},
		{"no inheritance", "authenticated", `ALTER ROLE authenticated NOINHERIT;` + member + secured + policy, false},
		{"BYPASSRLS", "authenticated", secured + `ALTER ROLE authenticated BYPASSRLS`, true},
		{"a member of the application", "authenticated", `GRANT app TO authenticated`, true},
		{"a member of the owner", "authenticated", secured + `GRANT owner TO team; GRANT team TO authenticated`, true},
		{"forced policies", "authenticated", secured + `GRANT owner TO authenticated; ALTER TABLE events FORCE ROW LEVEL SECURITY`, false},
		{"a predefined role", "authenticated", `GRANT pg_read_all_data TO authenticated`, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			exec := func(sql string) {
				t.Helper()
				_, err := conn.Exec(t.Context(), sql)
				sandbox.Require(t, err)
			}
			reads := func(role string) bool {
				exec("SAVEPOINT trial; SET LOCAL ROLE " + role)
				defer exec("ROLLBACK TO trial")
				read, err := conn.Exec(t.Context(), "SELECT id FROM events")
				return err == nil && read.RowsAffected() == 1
			}
			examine := func(want bool) Exposure {
				t.Helper()
				e, err := OfNames(t.Context(), conn, "events")
				sandbox.Require(t, err)
				if can := reads(c.stranger); can != want || e.Found() != want {
					t.Fatalf("%s can read: %t, want %t; found %+v", c.stranger, can, want, e)
				}
				return e
			}
			defer exec("ROLLBACK")
			exec(common + c.setUp)
			e := examine(c.reaches)
			if !c.reaches {
				return
			}
			revoke := e.Revoke("its users")
			exec(revoke)
			examine(false)
			if !reads("app") || !reads("owner") {
				t.Errorf("the application or the owner cannot read after %s", revoke)
			}
		})
	}
}

// PostgreSQL counts a superuser as a member of every role. No REVOKE shuts it out, but the printed one must do no harm.
func TestSuperuserCostsNoOtherRoleItsPrivileges(t *testing.T) {
	t.Parallel()
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Major: sandbox.PG(t).Major()}) // roles are the cluster's
	sandbox.Require(t, err)
	defer pg.Close()
	conn, err := pgx.Connect(t.Context(), pg.URL("postgres"))
	sandbox.Require(t, err)
	defer conn.Close(t.Context())
	_, err = conn.Exec(t.Context(), `CREATE ROLE anonymous SUPERUSER; CREATE ROLE app LOGIN;
		CREATE TABLE events (id int); GRANT INSERT ON events TO app`)
	sandbox.Require(t, err)

	e, err := OfNames(t.Context(), conn, "events")
	sandbox.Require(t, err)
	if !e.Found() {
		t.Fatal("the superuser is not found")
	}
	revoke := e.Revoke("its users")
	_, err = conn.Exec(t.Context(), revoke)
	sandbox.Require(t, err)
	if _, err := conn.Exec(t.Context(), "SET ROLE app; INSERT INTO events VALUES (1)"); err != nil {
		t.Errorf("after %s: %v", revoke, err)
	}
}
