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

const aboutRepairOrder = "repair_order"

// checkRepairOrder tells beforehand how far a repair will keep the order of the events that it sends.
func checkRepairOrder(ctx context.Context, conn *pgx.Conn, tables []rowset.Table, commitTimestamps bool) (l finding.List) {
	timed, err := timesEachInsert(ctx, conn, tables)
	if err != nil {
		l.Unknown(aboutRepairOrder, "not checked: %s", slot.Explain(err))
		return l
	}
	l.OK(aboutRepairOrder, "%s", repairOrderText(tables, commitTimestamps, timed))
	return l
}

// timesEachInsert reports whether the created_at of every table has microseconds, and clock_timestamp() in its default.
func timesEachInsert(ctx context.Context, conn *pgx.Conn, tables []rowset.Table) (bool, error) {
	const query = `SELECT count(*) FROM unnest($1::text[], $2::text[]) t (name, created)
		JOIN pg_attribute ON attrelid = name::regclass AND attname = created
		JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
		WHERE strpos(pg_get_expr(adbin, adrelid), 'clock_timestamp()') > 0 AND atttypmod IN (-1, 6)`
	var names, columns []string
	for _, t := range tables {
		names = append(names, t.Table.SQL())
		columns = append(columns, t.Layout.Column(outbox.ColumnCreatedAt))
	}
	var timed int
	err := conn.QueryRow(ctx, query, names, columns).Scan(&timed)
	return timed == len(tables), err
}

// repairOrderText describes a repair's order. track_commit_timestamp orders the transactions, and a column sequence the
// events of each aggregate. Within a transaction the order is certain only if each insert is timed, or has a serial id.
func repairOrderText(tables []rowset.Table, commitTimestamps, timed bool) string {
	exact := "exact"
	within := ""
	if !timed {
		exact = "exact between transactions"
		within = "; the order within a transaction needs serial ids, or a created_at with microseconds and DEFAULT clock_timestamp()"
	}
	advice := "track_commit_timestamp = on makes it " + exact + " (on every node, with a restart)"
	unnumbered := func(t rowset.Table) bool { return t.Catalog.Column(t.Layout.Column(outbox.ColumnSequence)) == nil }
	switch {
	case commitTimestamps:
		return exact + ": track_commit_timestamp is on; the standbys need it, too" + within
	case slices.ContainsFunc(tables, unnumbered):
		return "approximate; " + advice + ", and a column sequence orders each aggregate" + within
	}
	return "per aggregate where the column sequence is filled, else approximate; " + advice + within
}
