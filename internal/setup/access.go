package setup

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/state"
)

// Access is what a role can do with relay's state.
type Access struct {
	Role                string
	Exists, Read, Write bool
}

// CheckAccess asks the catalog, which needs no privilege.
func CheckAccess(ctx context.Context, conn *pgx.Conn) (a Access, err error) {
	err = conn.QueryRow(ctx, `
		SELECT current_user, count(*) FILTER (WHERE relname = 'slots') > 0,
			count(*) FILTER (WHERE granted AND relname = 'slots' AND privilege = 'SELECT') = 1, count(*) FILTER (WHERE granted) = 8
		FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid,
			unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) AS privilege,
			LATERAL (SELECT has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, privilege)) AS p (granted)
		WHERE nspname = 'relay_state' AND relname IN ('slots', 'ledger')`,
		pgx.QueryExecModeExec).Scan(&a.Role, &a.Exists, &a.Read, &a.Write)
	return a, err
}

// Fix returns the statements that give the role full access, one on each line.
func (a Access) Fix() string {
	ddl := strings.NewReplacer("; ", ";\n", "( ", "(", " )", ")").Replace(strings.Join(strings.Fields(state.DDL), " "))
	if a.Exists {
		return state.GrantSQL(a.Role)
	}
	return ddl + "\n" + state.GrantSQL(a.Role)
}
