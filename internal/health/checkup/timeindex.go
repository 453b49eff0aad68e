package checkup

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// checkTimeIndex names the tables that lack an index on created_at, by which the audit finds new rows. A small table is
// simply read, so it only gets a hint.
func checkTimeIndex(ctx context.Context, conn *pgx.Conn, tables []rowset.Table) (l finding.List) {
	for _, t := range tables {
		indexed, err := t.TimeIndexed(ctx, conn)
		if err == nil && !indexed {
			err = t.FindHeaps(ctx, conn) // for the size that Blocks returns
		}
		const consequence = "beyond 8 MiB, only the daily sweep finds a missing event"
		switch {
		case err != nil:
			l.Unknown("audit_index", "not checked: %s", slot.Explain(err))
		case indexed: // nothing to report
		case !t.Timestamped():
			l.OK("audit_index", "table %s has no timestamp for the audit: %s", t.Table, consequence)
		default:
			level := finding.Warn
			code := finding.AuditNoIndex
			if t.Blocks() <= rowset.SmallBlocks {
				level = finding.OK
				code = ""
			}
			fix := timeIndexSQL(t.Table, t.Catalog.Kind, t.Column(outbox.ColumnCreatedAt))
			l.Add(level, "audit_index", code, fix, "table %s has no index on %s: %s",
				t.Table, t.Layout.Column(outbox.ColumnCreatedAt), consequence)
		}
	}
	return l
}

// timeIndexSQL returns the statement that indexes created_at. kind is the table's pg_class.relkind, and column is SQL.
func timeIndexSQL(table outbox.Table, kind, column string) string {
	on := " ON " + table.SQL() + " (" + column + ");"
	if kind == "p" { // PostgreSQL has no concurrent form for a partitioned table
		return sqlfix.Noted(sqlfix.Locking("CREATE INDEX"+on), sqlfix.Scans)
	}
	return "CREATE INDEX CONCURRENTLY" + on
}
