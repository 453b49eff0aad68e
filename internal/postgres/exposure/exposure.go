// Package exposure finds out whether strangers can reach tables, and writes the statement that shuts them out.
// Strangers are PUBLIC, and the roles anon, anonymous and authenticated, as which a Data API serves its clients.
//
// The package reads only the system catalog, needs no privilege on the tables, and changes nothing.
package exposure

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/sqlfix"
)

// Querier is a connection, a pool or a transaction.
type Querier interface {
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
}

// Exposure says what strangers can do with some tables. Each list has an item once.
type Exposure struct {
	Tables  []string // the tables and partitions that they reach, as SQL with the schema
	Owners  []string // the owners of those tables, as SQL
	Roles   []string // the strangers
	Actions []string // of read, insert, update and delete, in that order

	grantees    []string // as SQL: the strangers and their groups, as far as they have grants to revoke
	memberships []string // statements that take a stranger out of a role which must keep its privileges
}

// reachSQL follows a definition of "wanted (relid)". It returns a row for each way in which a stranger has a privilege.
//
// A stranger has the grants and the policies of each role that it inherits from. Row-level security shuts it out unless
// it is exempt, or a permissive policy applies to it; what that policy admits is not examined. DELETE is the one
// privilege that no column can have.
//
// The owner, a role that logs in and a predefined role must keep their privileges. If a stranger inherits from such a
// role, the row has the membership that leads there. Otherwise it has the grantee. A superuser needs no grant, so
// its row has the superuser itself, although PostgreSQL counts it as a member of every role.
//
// The array hides the planner's guess of 1 000 partitions for each table, for which it would compile the query (JIT).
const reachSQL = `,
family (relid) AS (SELECT unnest(ARRAY(
	SELECT relid FROM wanted UNION SELECT tree.relid::oid FROM wanted, pg_partition_tree(wanted.relid) tree))),
strangers (name, oid, bypasses, inherits) AS (
	SELECT 'public'::name, 0::oid, false, false
	UNION ALL SELECT rolname, oid, rolbypassrls OR rolsuper, NOT rolsuper
	FROM pg_roles WHERE rolname IN ('anon', 'anonymous', 'authenticated')),
inherited (stranger, role) AS (
	SELECT oid, 0::oid FROM strangers
	UNION ALL SELECT s.oid, g.oid FROM strangers s, pg_roles g WHERE CASE WHEN s.inherits THEN pg_has_role(s.oid, g.oid, 'USAGE') END),
privileges (privilege, command, action, predefined) AS (
	VALUES ('SELECT', 'r', 'read', 'pg_read_all_data'), ('INSERT', 'a', 'insert', 'pg_write_all_data'),
		('UPDATE', 'w', 'update', 'pg_write_all_data'), ('DELETE', 'd', 'delete', 'pg_write_all_data')),
grants (relid, privilege, role) AS (
	SELECT c.oid, a.privilege_type, a.grantee
	FROM family JOIN pg_class c ON c.oid = relid, aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) a
	UNION SELECT relid, a.privilege_type, a.grantee
	FROM family JOIN pg_attribute ON attrelid = relid AND NOT attisdropped, aclexplode(attacl) a
	UNION SELECT relid, privilege, to_regrole(predefined)::oid FROM family, privileges)
SELECT format('%I.%I', n.nspname, c.relname), c.relowner::regrole::text,
	CASE r.oid WHEN 0 THEN 'PUBLIC' ELSE r.name::text END, p.action,
	CASE WHEN m.roleid IS NOT NULL THEN '' WHEN g.role = 0 THEN 'PUBLIC' ELSE coalesce(g.role, r.oid)::regrole::text END,
	coalesce(m.roleid::regrole::text, '')
FROM family JOIN pg_class c ON c.oid = family.relid JOIN pg_namespace n ON n.oid = c.relnamespace
	CROSS JOIN strangers r CROSS JOIN privileges p
	LEFT JOIN (grants JOIN inherited USING (role)) AS g ON (g.relid, g.privilege, g.stranger) = (c.oid, p.privilege, r.oid)
	LEFT JOIN pg_roles keeper ON keeper.oid = g.role AND keeper.oid <> r.oid
		AND (keeper.oid = c.relowner OR keeper.rolcanlogin OR keeper.rolname = p.predefined)
	LEFT JOIN pg_auth_members m ON m.member = r.oid AND pg_has_role(m.roleid, keeper.oid, 'USAGE')
WHERE has_schema_privilege(r.name, n.oid, 'USAGE')
	AND CASE p.privilege
		WHEN 'DELETE' THEN has_table_privilege(r.name, c.oid, p.privilege)
		ELSE has_any_column_privilege(r.name, c.oid, p.privilege) END
	AND (NOT c.relrowsecurity OR r.bypasses
		OR NOT c.relforcerowsecurity AND (r.oid, c.relowner) IN (TABLE inherited)
		OR EXISTS (SELECT FROM pg_policy JOIN inherited ON stranger = r.oid AND role = ANY (polroles)
			WHERE polrelid = c.oid AND polpermissive AND polcmd::text IN (p.command, '*')))
ORDER BY c.relispartition, 1, r.oid, g.role, m.roleid`

// OfNames examines tables and their partitions. The names are SQL, and the search_path resolves them. A name without a
// table is ignored.
func OfNames(ctx context.Context, db Querier, names ...string) (Exposure, error) {
	return read(ctx, db, `WITH wanted (relid) AS (SELECT to_regclass(name)::oid FROM unnest($1::text[]) name)`, names)
}

// OfOID examines one table and its partitions. Unlike [OfNames], it needs no USAGE on the table's schema.
func OfOID(ctx context.Context, db Querier, table uint32) (Exposure, error) {
	return read(ctx, db, `WITH wanted (relid) AS (SELECT $1::oid)`, table)
}

// read finds out what strangers can do with some tables. wantedSQL defines these tables for reachSQL, and wanted is its
// argument. Each row of the query is one way in which a stranger has a privilege: by a membership, or else by a grant.
func read(ctx context.Context, db Querier, wantedSQL string, wanted any) (Exposure, error) {
	rows, err := db.Query(ctx, wantedSQL+reachSQL, pgx.QueryExecModeExec, wanted)
	if err != nil {
		return Exposure{}, err
	}
	var e Exposure
	var table, owner, role, action, grantee, memberOf string
	possible := map[string]bool{}
	_, err = pgx.ForEachRow(rows, []any{&table, &owner, &role, &action, &grantee, &memberOf}, func() error {
		e.Tables = appendNew(e.Tables, table)
		e.Owners = appendNew(e.Owners, owner)
		e.Roles = appendNew(e.Roles, role)
		possible[action] = true
		if memberOf != "" {
			e.memberships = appendNew(e.memberships, "REVOKE "+memberOf+" FROM "+role+";")
		} else {
			e.grantees = appendNew(e.grantees, grantee)
		}
		return nil
	})
	if err != nil {
		return Exposure{}, err
	}
	for _, action := range []string{"read", "insert", "update", "delete"} {
		if possible[action] {
			e.Actions = append(e.Actions, action)
		}
	}
	return e, nil
}

func appendNew(list []string, item string) []string {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}

// Found reports whether a stranger can reach any of the tables. The other methods apply only then.
func (e Exposure) Found() bool { return len(e.Roles) > 0 }

// WhoCan returns the beginning of a sentence, such as "every role (PUBLIC) can read and insert".
func (e Exposure) WhoCan() string {
	who := "every role (PUBLIC)"
	if !slices.Contains(e.Roles, "PUBLIC") {
		who = "the clients of the Data API (" + strings.Join(e.Roles, ", ") + ")"
	}
	return who + " can " + enumerate(e.Actions)
}

// Revoke returns the statements that shut the strangers out, on one line. Its comment names the role that may run them.
// The tables' rightful users may have had their access through PUBLIC or a group, so the comment names them, too: users
// is a plural, such as "the application and relay".
func (e Exposure) Revoke(users string) string {
	var statements, notes []string
	if len(e.grantees) > 0 {
		statements = append(statements, "REVOKE ALL ON "+strings.Join(e.Tables, ", ")+" FROM "+strings.Join(e.grantees, ", ")+";")
		notes = append(notes, "as "+enumerate(e.Owners)+", once "+users+" have grants of their own")
	}
	if len(e.memberships) > 0 {
		statements = append(statements, e.memberships...)
		notes = append(notes, "revoke a membership as the role that has granted it, once the Data API needs it for nothing else")
	}
	return sqlfix.Noted(strings.Join(statements, " "), notes...)
}

// enumerate returns "a, b and c".
func enumerate(items []string) string {
	if len(items) < 2 {
		return strings.Join(items, "")
	}
	last := len(items) - 1
	return strings.Join(items[:last], ", ") + " and " + items[last]
}
