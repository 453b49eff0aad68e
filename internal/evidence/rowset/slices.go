package rowset

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/outbox"
)

// SliceRows is the most rows of a table that routine work compares at a time. They and their evidence sort in a few
// megabytes.
const SliceRows = 50_000

// The open ends of a [Slice], which include the infinite times.
const (
	Earliest = math.MinInt64
	Latest   = math.MaxInt64
)

// Slice selects rows by their created_at: those from From to To, in Unix microseconds, and with Null those that have
// none.
type Slice struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
	Null bool  `json:"null,omitempty"`
}

// AllRows returns the slice that has every row.
func AllRows() Slice { return Slice{From: Earliest, To: Latest, Null: true} }

// NoRows returns the slice that has none.
func NoRows() Slice { return Slice{From: Latest, To: Earliest} }

// Empty reports whether no row can be in the slice.
func (s Slice) Empty() bool { return s.From > s.To && !s.Null }

// With returns the smallest slice that also has a row.
func (s Slice) With(r Row) Slice {
	if r.Created == 0 { // NULL or infinite
		return AllRows()
	}
	return Slice{From: min(s.From, r.Created), To: max(s.To, r.Created), Null: s.Null}
}

// Filter returns the SQL condition that selects the slice's rows in a table, which must be Timestamped.
func (s Slice) Filter(t Table) string {
	column := t.Column(outbox.ColumnCreatedAt)
	condition := "false"
	if s.From <= s.To {
		condition = column + " BETWEEN " + t.createdLiteral(s.From) + " AND " + t.createdLiteral(s.To)
	}
	if s.Null {
		return "(" + condition + " OR " + column + " IS NULL)"
	}
	return condition
}

// createdLiteral returns a value of the type of created_at.
func (t *Table) createdLiteral(at int64) string {
	switch {
	case at == Earliest:
		return "'-infinity'"
	case at == Latest:
		return "'infinity'"
	case t.Zoneless:
		return "(" + Timestamp(time.UnixMicro(at)) + " AT TIME ZONE 'UTC')"
	}
	return Timestamp(time.UnixMicro(at))
}

// Walk cuts rows into slices through the index on created_at, so that each costs what it has and not what the tables
// hold. It is a value that can be stored, and has no snapshot: it misses a row that an update moves into a slice that
// it has passed.
type Walk struct {
	Rest        Slice `json:"rest"` // the rows that are still to come
	NewestFirst bool  `json:"newest_first,omitempty"`
}

// Done reports whether no row is left.
func (w Walk) Done() bool { return w.Rest.Empty() }

// Next returns a slice with at most so many rows of each table, and the walk after it. Rows with the same created_at
// stay together, as do those without one, so these can make a slice larger. Each table must be TimeIndexed.
func (w Walk) Next(ctx context.Context, conn *pgx.Conn, tables []Table, rows int) (Slice, Walk, error) {
	// edge is the created_at at which the slice ends. It begins at the far end of the rest. Each table that has enough
	// rows pulls it in to the time of the last one that fits, and the nearest such time wins.
	edge := w.Rest.To
	order := ""
	nearest := func(a, b int64) int64 { return min(a, b) }
	if w.NewestFirst {
		edge = w.Rest.From
		order = " DESC"
		nearest = func(a, b int64) int64 { return max(a, b) }
	}
	dated := Slice{From: w.Rest.From, To: w.Rest.To}
	for _, t := range tables {
		query := fmt.Sprintf("SELECT %s FROM %s WHERE %s ORDER BY %s OFFSET %d LIMIT 1",
			t.Created, t.From.SQL(), dated.Filter(t), t.Column(outbox.ColumnCreatedAt)+order, max(rows, 1)-1)
		result := conn.PgConn().ExecParams(ctx, query, nil, nil, nil, []int16{pgx.BinaryFormatCode}).Read()
		if result.Err != nil {
			return Slice{}, w, fmt.Errorf("read table %s: %w", t.From, result.Err)
		}
		if len(result.Rows) > 0 {
			edge = nearest(edge, finite(result.Rows[0][0]))
		}
	}
	slice, rest := w.cut(edge)
	return slice, Walk{Rest: rest, NewestFirst: w.NewestFirst}, nil
}

// cut splits the rest at an edge, which belongs to the slice: 1-9 at 4 gives 1-4 and leaves 5-9, or newest first gives
// 4-9 and leaves 1-3. An edge at the far end, or outside the rest, leaves nothing. The first slice has the rows without
// a time.
func (w Walk) cut(edge int64) (slice, rest Slice) {
	slice = w.Rest
	switch within := slice.From <= edge && edge <= slice.To; {
	case within && w.NewestFirst && edge != slice.From:
		slice.From = edge
		return slice, Slice{From: w.Rest.From, To: edge - 1}
	case within && !w.NewestFirst && edge != slice.To:
		slice.To = edge
		return slice, Slice{From: edge + 1, To: w.Rest.To}
	}
	return slice, NoRows()
}

// PreferIndexes keeps stale statistics from turning a search by created_at into a scan of the table. The session keeps
// that.
func PreferIndexes(ctx context.Context, conn *pgx.Conn) error {
	return pgtext.Apply(ctx, conn.PgConn(), "SET enable_seqscan = off; SET jit = off;")
}
