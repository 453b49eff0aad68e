package checkup

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// exposureSQL finds the roles through which strangers reach a table or its partitions: PUBLIC, and the two of Supabase's Data API.
// Row-level security shuts a role out unless a permissive policy applies to it; what that policy admits is not examined.
const exposureSQL = `
WITH family AS (SELECT $1::oid AS relid UNION SELECT relid::oid FROM pg_partition_tree($1::oid)),
strangers (name, oid) AS (
	SELECT 'public'::name, 0::oid UNION ALL SELECT rolname, oid FROM pg_roles WHERE rolname IN ('anon', 'authenticated'))
SELECT format('%I.%I', n.nspname, c.relname), r.name::text, p.privilege
FROM family JOIN pg_class c ON c.oid = relid JOIN pg_namespace n ON n.oid = c.relnamespace,
	strangers r, (VALUES ('SELECT', 'r'), ('INSERT', 'a')) p (privilege, command)
WHERE has_schema_privilege(r.name, n.oid, 'USAGE') AND has_any_column_privilege(r.name, c.oid, p.privilege)
	AND (NOT c.relrowsecurity OR EXISTS (SELECT FROM pg_policy
		WHERE polrelid = c.oid AND polpermissive AND polcmd::text IN (p.command, '*') AND polroles && ARRAY[0::oid, r.oid]))
ORDER BY c.oid <> $1::oid, 1, r.oid, 3 DESC`

// exposure lists each once: the relations that strangers can use, their roles, and what they can do.
type exposure struct{ relations, roles, actions []string }

// judgeExposure warns of tables whose events anybody can read or forge.
func (s *snapshot) judgeExposure(ctx context.Context) (l finding.List) {
	const about = "table_access"
	for cfg, one := range s.state.Each(s.Slot) {
		if !one.Table.HoldsRows() {
			continue
		}
		var e exposure
		switch err := s.ask(ctx, func(ctx context.Context, conn *pgx.Conn) error { return e.read(ctx, conn, one.Table.OID) }); {
		case err != nil:
			l.Unknown(about, "not checked: %s", slot.Explain(err))
		case e.roles != nil:
			l.Add(finding.Warn, about, finding.TableExposed, e.fix(), "%s", e.text(cfg.Table))
		}
	}
	return l
}

func (e *exposure) read(ctx context.Context, conn *pgx.Conn, table uint32) error {
	rows, _ := conn.Query(ctx, exposureSQL, pgx.QueryExecModeExec, table) // ForEachRow returns the error
	var relation, role, privilege string
	_, err := pgx.ForEachRow(rows, []any{&relation, &role, &privilege}, func() error {
		e.relations = appendNew(e.relations, relation)
		e.roles = appendNew(e.roles, strings.Replace(role, "public", "PUBLIC", 1))
		e.actions = appendNew(e.actions, map[string]string{"SELECT": "read", "INSERT": "insert"}[privilege])
		return nil
	})
	return err
}

func appendNew(list []string, item string) []string {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}

func (e *exposure) text(table outbox.Table) string {
	who := "every role (PUBLIC)"
	if !slices.Contains(e.roles, "PUBLIC") {
		who = "the clients of the Data API (" + strings.Join(e.roles, ", ") + ")"
	}
	return who + " can " + strings.Join(e.actions, " and ") + " events in " + table.String()
}

func (e *exposure) fix() string {
	return "REVOKE ALL ON " + strings.Join(e.relations, ", ") + " FROM " + strings.Join(e.roles, ", ") + ";" +
		"  -- once the application and relay have grants of their own"
}
