package partition

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/outbox"
)

// ErrNotByTime is the error of a table that this package does not look after.
var ErrNotByTime = errors.New("the table is not partitioned by ranges of created_at")

const tableSQL = `
SELECT c.oid, r.oid, a.atttypid <> 'timestamptz'::regtype,
	format('%I.%I', n.nspname, c.relname), quote_ident(n.nspname), quote_ident(r.rolname), quote_ident(pg_get_userbyid(c.relowner)),
	(SELECT quote_ident(name) FROM generate_series(1, (SELECT count(*) FROM pg_roles)) AS i,
		concat(left(concat_ws('_', nullif(n.nspname, 'public'), c.relname), 24), '_owner', nullif(i, 1)) AS name
		WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = name) ORDER BY i LIMIT 1),
	pg_has_role(r.oid, c.relowner, 'USAGE'), has_schema_privilege(r.oid, n.oid, 'CREATE'), has_schema_privilege(c.relowner, n.oid, 'CREATE'),
	EXISTS (SELECT FROM pg_roles admin WHERE (rolsuper OR rolcreaterole) AND pg_has_role(c.relowner, admin.oid, 'MEMBER'))
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_partitioned_table pt ON pt.partrelid = c.oid
	JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = pt.partattrs[0],
	pg_roles r
WHERE n.nspname = $1::name AND c.relname = $2::name AND r.rolname = coalesce(nullif($3::name, ''), current_user)
	AND pt.partstrat = 'r' AND pt.partnatts = 1 AND a.attname = 'created_at' AND a.atttypid = ANY ('{timestamptz, timestamp, date}'::regtype[])`

// partitionsSQL parses bounds such as FOR VALUES FROM ('2026-01-02 00:00:00+00') TO ('2026-01-03 00:00:00+00'), with a
// cast for %[1]s. Given a relation, pg_get_expr would wait for a lock on it.
const partitionsSQL = `
SELECT c.relname::text, n.nspname::text,
	greatest(substring(bound FROM 'FROM [(]''([^'']+)''[)]')%[1]s, now() - interval '100 years') AS since,
	least(substring(bound FROM 'TO [(]''([^'']+)''[)]')%[1]s, now() + interval '100 years'),
	obj_description(c.oid, 'pg_class') IS NOT DISTINCT FROM $3::text, c.relowner <> parent.relowner,
	pg_has_role($2::oid, c.relowner, 'USAGE'), pg_has_role(parent.relowner, c.relowner, 'USAGE')
FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_class parent ON parent.oid = i.inhparent
	JOIN pg_namespace n ON n.oid = c.relnamespace,
	pg_get_expr(c.relpartbound, 0) AS bound
WHERE i.inhparent = $1::oid AND NOT i.inhdetachpending ORDER BY since`

// Inspect reads a table's partitions, and the privileges of a role; "" is the current one. It needs no privilege, and
// takes no lock on the table. The error can be [ErrNotByTime].
func Inspect(ctx context.Context, conn *pgx.Conn, name outbox.Table, role string) (*Table, error) {
	return InspectServed(ctx, conn, name, role, nil)
}

// InspectServed is [Inspect] for a caller that has a slot's record, and so recognises the partitions that the table got
// under a former name. served has the OIDs that the slot has served under each name.
func InspectServed(
	ctx context.Context, conn *pgx.Conn, name outbox.Table, role string, served map[string][]uint32,
) (*Table, error) {
	t := &Table{Name: name}
	var tableOID, roleOID uint32
	err := conn.QueryRow(ctx, tableSQL, pgx.QueryExecModeExec, name.Schema, name.Name, role).Scan(&tableOID, &roleOID, &t.zoneless,
		&t.table, &t.schema, &t.role, &t.owner, &t.unusedRole, &t.roleOwns, &t.roleCreates, &t.ownerCreates, &t.ownerIsAdmin)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, ErrNotByTime
	}
	if err != nil {
		return nil, fmt.Errorf("inspect the partitions: %w", err)
	}
	t.servedNames = namesOf(tableOID, served)
	cast := "::timestamptz"
	if t.zoneless {
		cast = "::timestamp AT TIME ZONE 'UTC'"
	}
	err = withFixedStyles(ctx, conn, func() (err error) {
		rows, _ := conn.Query(ctx, fmt.Sprintf(partitionsSQL, cast), pgx.QueryExecModeExec, tableOID, roleOID, Scheduled)
		t.Partitions, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (p Partition, err error) {
			err = row.Scan(&p.Name, &p.schema, &p.From, &p.To, &p.scheduled, &p.otherOwner, &p.roleOwns, &p.ownerOwns)
			return p, err
		})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("inspect the partitions: %w", err)
	}
	return t, nil
}

// namesOf returns the names under which a slot has served a table, even if another table has one of them now.
func namesOf(oid uint32, served map[string][]uint32) (names []outbox.Table) {
	for text, oids := range served {
		if name, err := outbox.ParseTable(text); err == nil && slices.Contains(oids, oid) {
			names = append(names, name)
		}
	}
	return names
}

// withFixedStyles is for reading bounds, which pass through text: the session's own DateStyle could make them
// unreadable or ambiguous. A transaction of the caller is left as it is.
func withFixedStyles(ctx context.Context, conn *pgx.Conn, read func() error) error {
	if conn.PgConn().TxStatus() != 'I' {
		return read()
	}
	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: "BEGIN READ ONLY; " + pgtext.SetLocal()}, func(pgx.Tx) error { return read() })
}
