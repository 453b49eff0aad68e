package rowset

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/outbox"
)

// BlockBytes is the size of a block.
const BlockBytes = 8192

// SmallBlocks is the size up to which a table needs no index, since the audit simply reads it: 8 MiB.
const SmallBlocks = 1024

// Timestamped reports whether created_at is a timestamp, and not a number or a text.
func (t *Table) Timestamped() bool {
	column := t.Catalog.Column(t.Layout.Column(outbox.ColumnCreatedAt))
	return column != nil && (column.Zoneless() || column.Is("timestamp with time zone"))
}

// TimeIndexed reports whether an index serves [Table.CreatedIn] in the table and each of its partitions.
func (t *Table) TimeIndexed(ctx context.Context, conn *pgx.Conn) (indexed bool, err error) {
	if !t.Timestamped() {
		return false, nil
	}
	return t.Indexed(ctx, conn, outbox.ColumnCreatedAt)
}

// Indexed reports whether a B-tree begins with one of the layout's columns, in the table and each of its partitions.
func (t *Table) Indexed(ctx context.Context, conn *pgx.Conn, column string) (indexed bool, err error) {
	err = conn.QueryRow(ctx, treeSQL+`SELECT NOT EXISTS (SELECT FROM tree JOIN pg_class heap ON heap.oid = relid AND heap.relkind = 'r'
		WHERE NOT EXISTS (SELECT FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
			JOIN pg_class i ON i.oid = indexrelid JOIN pg_am am ON am.oid = i.relam
			WHERE indrelid = relid AND attname = $2::name AND amname = 'btree' AND indisvalid AND indpred IS NULL))`,
		t.From.SQL(), t.Layout.Column(column)).Scan(&indexed)
	if err != nil {
		return false, fmt.Errorf("inspect the indexes of %s: %w", t.From, err)
	}
	return indexed, nil
}

// CreatedIn returns an SQL condition on a table that is Timestamped.
func (t *Table) CreatedIn(s ledger.Span) string { return Slice{From: s.From, To: s.To}.Filter(*t) }

// CreatedInOpaque is CreatedIn for a finite span that is not empty, with bounds that the planner cannot see. To estimate
// a condition on an old time, the planner looks up the oldest live row, and so passes the index entries of all rows
// that retention has deleted since the last vacuum.
func (t *Table) CreatedInOpaque(s ledger.Span) string {
	return fmt.Sprintf("%s BETWEEN (SELECT %s) AND (SELECT %s)",
		t.Column(outbox.ColumnCreatedAt), t.createdLiteral(s.From), t.createdLiteral(s.To))
}

// SplitByTime reports whether created_at is in a partition key, of the table or of any of its partitions.
// Inheritance children do not count, because a query locks them all, whatever their constraints are.
func (t *Table) SplitByTime(ctx context.Context, conn *pgx.Conn) (split bool, err error) {
	if !t.Timestamped() || t.Catalog.Kind != "p" {
		return false, nil
	}
	err = conn.QueryRow(ctx, treeSQL+`SELECT EXISTS (SELECT FROM tree JOIN pg_partitioned_table ON partrelid = relid
		WHERE (SELECT attnum FROM pg_attribute WHERE attrelid = relid AND attname = $2::name) = ANY (partattrs))`,
		pgx.QueryExecModeExec, t.From.SQL(), t.Layout.Column(outbox.ColumnCreatedAt)).Scan(&split)
	if err != nil {
		return false, fmt.Errorf("inspect the partition keys of %s: %w", t.From, err)
	}
	return split, nil
}

// MayBeSince returns an SQL condition that leaves out the rows which were certainly created before a time.
func (t Table) MayBeSince(since time.Time) string {
	switch {
	case t.Created == "":
		return ""
	case t.Zoneless:
		since = since.Add(-12 * time.Hour) // the column may hold the local time of any zone
	}
	return t.Created + " >= " + Timestamp(since) + " OR " + t.Created + " IS NULL"
}

// Timestamp returns an SQL literal of type timestamptz.
func Timestamp(at time.Time) string {
	return "'" + at.UTC().Format(time.RFC3339Nano) + "'::timestamptz"
}
