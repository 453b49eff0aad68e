package rowset

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Detaching begins the comment of a partition while retention removes it.
const Detaching = "relay: detached from the outbox, to be dropped"

// HasDetaching reports whether a partition is on its way out of one of the tables, from where retention may bring it
// back. No query on the table sees its rows meanwhile.
func HasDetaching(ctx context.Context, conn *pgx.Conn, tables []Table) (bool, error) {
	for i := range tables {
		if has, err := tables[i].hasDetaching(ctx, conn); has || err != nil {
			return has, err
		}
	}
	return false, nil
}

// HasDetaching asks that in the snapshot of the rows.
func (s *Set) HasDetaching(ctx context.Context) (bool, error) {
	return HasDetaching(ctx, s.conn, s.Tables)
}

// hasDetaching reports whether a partition of the table is half detached, or is detached and has the comment by which
// retention marks it for dropping. Like retention, it ignores that comment on a partition that somebody has attached
// again or renamed.
func (t *Table) hasDetaching(ctx context.Context, conn *pgx.Conn) (has bool, err error) {
	if t.Catalog.Kind != "p" { // not partitioned
		return false, nil
	}
	err = conn.QueryRow(ctx, treeSQL+`SELECT EXISTS (SELECT FROM pg_inherits JOIN tree ON inhparent = relid WHERE inhdetachpending)
		OR EXISTS (SELECT FROM pg_description d JOIN pg_class c ON c.oid = d.objoid
			WHERE d.classoid = 'pg_class'::regclass AND NOT c.relispartition AND d.description = $2::text || c.relname)`,
		t.From.SQL(), Detaching+": "+t.Table.String()+" ").Scan(&has)
	return has, err
}
