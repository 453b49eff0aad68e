package checkup

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// judgeTimeIndex names the tables whose new rows the audit cannot find. A small table is simply read, so it only gets a hint.
func judgeTimeIndex(ctx context.Context, conn *pgx.Conn, tables []rowset.Table) (l finding.List) {
	for _, t := range tables {
		indexed, err := t.TimeIndexed(ctx, conn)
		if err == nil && !indexed {
			err = t.FindHeaps(ctx, conn)
		}
		level, code := finding.Warn, finding.AuditNoIndex
		if t.Blocks() <= rowset.SmallBlocks {
			level, code = finding.OK, ""
		}
		const consequence = "beyond 8 MiB, only the daily sweep finds a missing event"
		switch {
		case err != nil:
			l.Unknown("audit_index", "not checked: %s", slot.Explain(err))
		case indexed:
		case !t.Timestamped():
			l.OK("audit_index", "table %s has no timestamp for the audit: %s", t.Table, consequence)
		default:
			l.Add(level, "audit_index", code, timeIndexSQL(&t), "table %s has no index on %s: %s",
				t.Table, t.Layout.Column(outbox.ColumnCreatedAt), consequence)
		}
	}
	return l
}

func timeIndexSQL(t *rowset.Table) string {
	on := " ON " + t.Table.SQL() + " (" + t.Column(outbox.ColumnCreatedAt) + ");"
	if t.Catalog.Kind == "p" { // PostgreSQL has no concurrent form for it
		return "CREATE INDEX" + on + "  -- blocks inserts until it is built"
	}
	return "CREATE INDEX CONCURRENTLY" + on
}
