package watcher

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/servers"
)

// tables is what the inbox's small tables tell without NATS.
type tables struct {
	backlogs []backlog
	streams  []string // of the registered services
}

// backlog counts what waits in a consumer's database.
type backlog struct {
	Consumer           string
	DeadLetters        int64
	ExpiredSpans       int64
	HeldEvents         int64
	HeldOverdueSeconds float64
}

// backlogSelect is the query of deploy/prometheus/inbox.queries.yml, so that both give the same gauges.
const backlogSelect = `SELECT consumer,
		coalesce(dead.letters, 0) AS dead_letters,
		coalesce(expired.spans, 0) AS expired_spans,
		coalesce(held.events, 0) AS held_events,
		greatest(extract(epoch FROM now() - held.first_due), 0)::float8 AS held_overdue_seconds
	FROM (SELECT DISTINCT consumer FROM inbox_consumers) AS known
	FULL JOIN (SELECT consumer, count(*) AS letters FROM inbox_dead GROUP BY 1) AS dead USING (consumer)
	FULL JOIN (SELECT consumer, count(*) AS spans FROM inbox_expired GROUP BY 1) AS expired USING (consumer)
	FULL JOIN (SELECT consumer, count(*) AS events, min(due_at) AS first_due FROM inbox_held GROUP BY 1) AS held USING (consumer)`

const streamsSelect = `SELECT array_agg(DISTINCT stream ORDER BY stream) FROM inbox_consumers WHERE stream <> ''`

func (d *database) readTables(ctx context.Context) (t tables, err error) {
	if _, err := d.identify(ctx); err != nil {
		return tables{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, servers.QuestionTimeout)
	defer cancel()
	rows, _ := d.conn.Query(ctx, backlogSelect) // CollectRows returns the error
	t.backlogs, err = pgx.CollectRows(rows, pgx.RowToStructByPos[backlog])
	if err != nil {
		return tables{}, explainRead(d.config.Where(), err)
	}
	if err := d.conn.QueryRow(ctx, streamsSelect).Scan(&t.streams); err != nil {
		return tables{}, explainRead(d.config.Where(), err)
	}
	return t, nil
}
