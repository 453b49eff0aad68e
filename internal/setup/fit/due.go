package fit

import (
	"context"
	"fmt"
	"regexp"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/slot"
)

var (
	// timeName nominates a column whose type does not show that it holds times.
	timeName = regexp.MustCompile(`(?i:_at|time|after|before|until)$|At$`)
	// notDueName matches the times that are in the future for other reasons: leases, expiry, backoff and a clock that
	// is ahead.
	notDueName = regexp.MustCompile(`(?i)(^|[^b])lock|(^|[^e])lease|claim|reserv|expir|ttl|deadline|timeout|valid_?(until|to)|retry|attempt|creat|updat`)
)

// A time counts as a due time if it is further ahead than a clock's skew, and than any time zone if it has none.
const (
	dueMargin         = time.Minute
	zonelessDueMargin = 14*time.Hour + dueMargin
)

// mayHoldDueTimes goes by name and type: nothing else tells a due time from the end of a lease.
func mayHoldDueTimes(c *slot.Column) bool {
	timed := c.Is("timestamp with time zone") || c.Zoneless() || timeName.MatchString(c.Name)
	return timed && c.Instant() != "" && !notDueName.MatchString(c.Name)
}

// notDue warns of each column that seems to hold due times, and has one in the future. A polling job would hold such a
// row back, but relay publishes it at once.
func notDue(ctx context.Context, conn *pgx.Conn, t *slot.Table) (l finding.List) {
	for i := range t.Columns {
		c := &t.Columns[i]
		if !mayHoldDueTimes(c) {
			continue
		}
		margin := dueMargin
		if c.Zoneless() {
			margin = zonelessDueMargin
		}
		ahead := fmt.Sprintf("%s > now() + interval '%d seconds'", c.Instant(), int(margin.Seconds()))
		if hasRow(ctx, conn, t, ahead) {
			l.Add(finding.Warn, "due_time", finding.RowsNotDue,
				"if these are due times, keep such events in another table, and insert them into the outbox when they are due",
				"column %s of %s has times in the future, but relay publishes each row as soon as it commits", c.Name, t.Name)
		}
	}
	return l
}

// hasRow looks for a row that meets a condition. A sample would miss a few rows among millions, so it first searches
// the whole table for a moment, which suffices with the index that a job has on its due times.
func hasRow(ctx context.Context, conn *pgx.Conn, t *slot.Table, condition string) (found bool) {
	err := brief(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SET LOCAL statement_timeout = '500ms'"); err != nil {
			return err
		}
		query := fmt.Sprintf("SELECT EXISTS (SELECT FROM %s WHERE %s)", t.Name.SQL(), condition)
		return tx.QueryRow(ctx, query, pgx.QueryExecModeExec).Scan(&found)
	})
	if found || err == nil {
		return found
	}
	// The search has failed, usually by its timeout, so a sample decides. filled looks for a value that is not NULL.
	return newSample(ctx, conn, t, samplePages).filled(ctx, "nullif("+condition+", false)")
}
