package checkup

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// The sources of the number of pending events.
const (
	pendingConfirmed = "confirmed" // all WAL is confirmed
	PendingLeader    = "leader"    // counted by the leader
	PendingRows      = "rows"      // estimated from the rows
)

// rowEstimate is the number of rows that are newer than the newest event in the stream.
type rowEstimate struct {
	known   bool
	events  int64
	atLeast bool   // counting stopped at the limit
	reason  string // why the number is not known
	fix     string // what makes the number known next time
}

// EstimateMost is the largest number of rows to count.
const EstimateMost = 10_000

// countTimeout bounds the count of one table's rows.
const countTimeout = time.Second

// estimateRows estimates the pending events: it counts, up to EstimateMost, the rows of all tables that were created
// after the commit of the newest stored event. It does not count without an index on created_at, because it would read
// the whole table. If one table cannot be counted, the result is unknown and has that table's reason. On a standby it
// is unknown without a reason.
func (s *inspection) estimateRows(ctx context.Context, conn *pgx.Conn) (all rowEstimate) {
	switch {
	case s.state.InRecovery:
		return all
	case s.stream == nil:
		return rowEstimate{reason: "the stream's newest message is not known"}
	}
	for cfg, state := range s.state.Each(s.Slot) {
		if state.Table == nil {
			continue
		}
		one := estimateTable(ctx, conn, state, cfg, s.newest)
		if !one.known {
			return one
		}
		events := all.events + one.events
		atLeast := all.atLeast || one.atLeast || events > EstimateMost
		all = rowEstimate{known: true, events: min(events, EstimateMost), atLeast: atLeast}
	}
	return all
}

// estimateTable counts the rows of one table that were created after the commit of newest, the last message on relay's
// subjects. If that would be wrong or slow, it returns the reason instead.
func estimateTable(ctx context.Context, conn *pgx.Conn, state slot.State, cfg slot.Config, newest *stream.Message) rowEstimate {
	if state.Table.Rights.RowSecurity {
		hidden := rowset.RowSecurity(state.Table, state.Role)
		return rowEstimate{reason: hidden.Text, fix: hidden.Fix}
	}
	created := state.Table.Column(cfg.Layout.Column(outbox.ColumnCreatedAt))
	if created == nil || !created.Is("timestamp with time zone") {
		return rowEstimate{reason: fmt.Sprintf("%s has no timestamptz column created_at", cfg.Table)}
	}
	if newest == nil {
		return rowEstimate{reason: "the stream has no message to count from"}
	}
	system := cmp.Or(state.SystemID, newest.Origin.System) // if the server's is not known, only the slot's name counts
	if !newest.From(outbox.Origin{Slot: cfg.Slot, System: system}) {
		return rowEstimate{reason: "the newest message of the stream is not of this slot"}
	}
	if newest.Repaired || newest.CommittedAt.IsZero() { // later events may have been stored before it
		return rowEstimate{reason: "the newest message of the stream was sent by a repair"}
	}
	return countRowsAfter(ctx, conn, state, cfg, newest.CommittedAt)
}

// countRowsAfter counts, up to EstimateMost, the rows of one table that were created between after and now. Without an
// index on created_at, or if the query fails, it returns the reason instead.
func countRowsAfter(ctx context.Context, conn *pgx.Conn, state slot.State, cfg slot.Config, after time.Time) rowEstimate {
	name := cfg.Layout.Column(outbox.ColumnCreatedAt)
	timeout := cmp.Or(limits.Of(ctx).Glance, countTimeout)
	// The query returns NULL unless an index begins with created_at. It counts one row beyond the limit, which shows
	// that there are more.
	text, err := askOne(ctx, conn, fmt.Sprintf(`
		SET LOCAL statement_timeout = %[7]d; SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL jit = off;
		SELECT CASE WHEN EXISTS (
			SELECT FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[0]
			WHERE i.indrelid = %[1]d AND i.indisvalid AND i.indpred IS NULL AND a.attname = %s)
		THEN (SELECT count(*) FROM (
			SELECT FROM %s WHERE %[4]s > '%[5]s' AND %[4]s <= now() ORDER BY %[4]s LIMIT %[6]d) newer) END`,
		state.Table.OID, quote.SQL(name), cfg.Table.SQL(), cfg.Column(outbox.ColumnCreatedAt),
		after.UTC().Format("2006-01-02 15:04:05.999999+00"), EstimateMost+1, timeout.Milliseconds()))
	if err != nil {
		return rowEstimate{reason: human.OneLine(slot.Explain(err).Error())}
	}
	if n, err := strconv.ParseInt(text, 10, 64); err == nil { // otherwise it is NULL
		return rowEstimate{known: true, events: min(n, EstimateMost), atLeast: n > EstimateMost}
	}
	return rowEstimate{
		reason: fmt.Sprintf("%s has no index on %s", cfg.Table, name),
		fix:    timeIndexSQL(cfg.Table, state.Table.Kind, cfg.Column(outbox.ColumnCreatedAt)),
	}
}

// askOne sends statements in one round trip and returns the last single value among the results.
func askOne(ctx context.Context, conn *pgx.Conn, sql string) (value string, err error) {
	results, err := conn.PgConn().Exec(ctx, sql).ReadAll()
	for _, r := range results {
		if len(r.Rows) > 0 {
			value = string(r.Rows[0][0])
		}
	}
	return value, err
}
