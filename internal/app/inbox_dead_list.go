package app

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
)

// A request for a retry is stored as -1-n in place of n attempts.
const deadListSelect = `SELECT d.* FROM (SELECT $1::text UNION SELECT DISTINCT consumer FROM inbox_dead WHERE $1 = '') c (name),
	LATERAL (SELECT consumer, event_id, subject, coalesce(headers #>> '{Relay-Aggregate-Id,0}', ''), stream_sequence, reason,
			greatest(attempts, -1 - attempts), attempts < 0, failed_at
		FROM inbox_dead WHERE consumer = c.name ORDER BY failed_at LIMIT $2) d ORDER BY consumer, failed_at`

// listDead is inbox.Dead with only the fields that a list prints. A payload can have a megabyte or more.
func listDead(ctx context.Context, conn *pgx.Conn, consumer string, limit int) ([]inbox.DeadEvent, error) {
	rows, _ := conn.Query(ctx, deadListSelect, consumer, limit) // CollectRows returns its error
	dead, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (e inbox.DeadEvent, err error) {
		err = row.Scan(&e.Consumer, &e.ID, &e.Subject, &e.AggregateID, &e.StreamSequence, &e.Reason, &e.Attempts, &e.Asked, &e.FailedAt)
		return e, err
	})
	if err != nil {
		return nil, fmt.Errorf("read inbox_dead: %w", err)
	}
	return dead, nil
}
