package test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/test/harness"
)

// appointSQL creates the role %[1]s unless it exists, and gives it what the superuser has made in this database. Where
// another role owns a table, the administrator becomes its member, as if it had created that role.
//
// Each step commits by itself. ALTER TABLE keeps its exclusive lock until the commit, and a running relay locks
// relay_state.slots and then relay_state.ledger in one transaction, so holding one while waiting for the other can deadlock.
const appointSQL = `DO $$DECLARE step text; BEGIN
IF to_regrole('%[1]s') IS NULL THEN
	CREATE ROLE %[1]s CREATEROLE CREATEDB REPLICATION;
END IF;
FOR step IN
	WITH schemas AS (SELECT * FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema$)'),
	tables AS (SELECT * FROM pg_class WHERE relkind IN ('r', 'p') AND relnamespace IN (SELECT oid FROM schemas)),
	objects (name, owner) AS (
		SELECT 'DATABASE ' || quote_ident(datname), datdba FROM pg_database WHERE datname = current_database()
		UNION ALL SELECT 'SCHEMA ' || quote_ident(nspname), nspowner FROM schemas
		UNION ALL SELECT 'TABLE ' || oid::regclass, relowner FROM tables
		UNION ALL SELECT 'PUBLICATION ' || quote_ident(pubname), pubowner FROM pg_publication WHERE NOT puballtables)
	SELECT 'ALTER ' || name || ' OWNER TO %[1]s' FROM objects WHERE pg_get_userbyid(owner) = session_user
	UNION SELECT 'GRANT ' || relowner::regrole || ' TO %[1]s WITH ADMIN OPTION' FROM tables
		WHERE pg_get_userbyid(relowner) NOT IN (session_user, '%[1]s')
LOOP
	EXECUTE step;
	COMMIT;
END LOOP;
END$$`

// appointAdministrator hands a world, which the superuser has set up, to a role like the checklist's administrator. It
// returns that role, and locks only the tables that it has not handed over before.
func appointAdministrator(w *harness.World) (role string) {
	role = w.Slot + "_admin"
	w.Exec(fmt.Sprintf(appointSQL, role))
	return role
}

// typeInto runs a printed line as psql does: as the administrator, unless the line asks for a superuser.
func typeInto(t testing.TB, w *harness.World, line string) {
	t.Helper()
	if !strings.Contains(line, sqlfix.AsSuperuser) {
		w.Exec("SET ROLE " + appointAdministrator(w))
	}
	if _, err := w.Conn.Exec(t.Context(), line, pgx.QueryExecModeSimpleProtocol); err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	w.Exec("RESET ROLE")
}

// pasteStatement runs the line of an output that begins with a prefix.
func pasteStatement(t testing.TB, w *harness.World, output, prefix string) {
	t.Helper()
	_, rest, found := strings.Cut(output, prefix)
	if !found {
		t.Fatalf("no statement begins with %q:\n%s", prefix, output)
	}
	rest, _, _ = strings.Cut(rest, "\n")
	typeInto(t, w, prefix+rest)
}
