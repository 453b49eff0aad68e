package audit

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
)

// table is an outbox table with the ways in which its new rows can be found.
type table struct {
	rowset.Table
	indexed     bool // an index finds rows by created_at
	splitByTime bool // see [rowset.Table.SplitByTime]
}

// inspectTable returns a table with its heaps, and with how its rows are found by created_at. activity is a text
// that changes when its rows do.
func inspectTable(ctx context.Context, conn *pgx.Conn, of rowset.Table) (t table, activity string, err error) {
	t.Table = of
	if err := t.FindHeaps(ctx, conn); err != nil {
		return t, "", err
	}
	if t.indexed, err = t.TimeIndexed(ctx, conn); err != nil {
		return t, "", err
	}
	if t.splitByTime, err = t.SplitByTime(ctx, conn); err != nil {
		return t, "", err
	}
	activity, err = t.Activity(ctx, conn)
	return t, activity, err
}

// probeCondition returns the SQL condition that finds a row in a span whose rows were probably deleted. With partitions
// by time the planner must see the bounds, or the query would lock every partition.
func (t *table) probeCondition(s ledger.Span) string {
	if t.splitByTime {
		return t.CreatedIn(s)
	}
	return t.CreatedInOpaque(s)
}

func (t *table) small() bool { return t.Blocks() <= rowset.SmallBlocks }

func (f *facts) blocks() (blocks int64) {
	for _, t := range f.tables {
		blocks += t.Blocks()
	}
	return blocks
}

// small reports whether all tables together are small.
func (f *facts) small() bool { return f.blocks() <= rowset.SmallBlocks }

// readWhole reports whether every pass reads all rows. Without the ledger that would also read the whole stream.
func (f *facts) readWhole() bool { return f.small() && f.hasLedger }

func (f *facts) plainTables() (all []rowset.Table) {
	for _, t := range f.tables {
		all = append(all, t.Table)
	}
	return all
}

// searchable reports whether the new rows of every table can be found cheaply.
func (f *facts) searchable() bool {
	return !slices.ContainsFunc(f.tables, func(t table) bool { return !t.indexed && !t.small() })
}

// detaching reports whether retention has a partition on its way out.
func (f *facts) detaching(ctx context.Context, conn *pgx.Conn) (bool, error) {
	return rowset.HasDetaching(ctx, conn, f.plainTables())
}
