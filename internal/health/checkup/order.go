package checkup

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// checkRepairOrder tells beforehand how far a repair will keep the order of the events that it sends: exactly with
// track_commit_timestamp, else for each aggregate if the tables have a column sequence, else approximately.
func checkRepairOrder(ctx context.Context, conn *pgx.Conn, tables []rowset.Table) (l finding.List) {
	const about, advice = "repair_order", "track_commit_timestamp = on makes it exact (on every node, with a restart)"
	unnumbered := func(t rowset.Table) bool { return t.Catalog.Column(t.Layout.Column(outbox.ColumnSequence)) == nil }
	var timed bool
	switch err := conn.QueryRow(ctx, `SELECT current_setting('track_commit_timestamp')::bool`, pgx.QueryExecModeExec).Scan(&timed); {
	case err != nil:
		l.Unknown(about, "not checked: %s", slot.Explain(err))
	case timed:
		l.OK(about, "exact: track_commit_timestamp is on; the standbys need it, too")
	case slices.ContainsFunc(tables, unnumbered):
		l.OK(about, "approximate; %s, and a column sequence does within each aggregate", advice)
	default:
		l.OK(about, "per aggregate where the column sequence is filled, else approximate; %s", advice)
	}
	return l
}
