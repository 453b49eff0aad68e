package main

import (
	"context"
	"fmt"
	"time"
)

// eventsInsert writes the events that are missing up to number $1. The database counts them, because a restart can
// leave the writer in doubt whether its last statement was committed.
const eventsInsert = `WITH due AS (UPDATE written SET previous = events, events = $1 WHERE events < $1 RETURNING *),
	e AS (INSERT INTO outbox (topic, aggregate_id, sequence, payload)
		SELECT 'order', (n % 50)::text, 1 + n / 50, to_jsonb(n) FROM due, generate_series(previous, events - 1) n RETURNING id, payload)
	INSERT INTO poisoned SELECT unnest($2::text[]), id FROM e WHERE payload::text::int % 301 = 100`

// aggregates is the number of aggregates that take turns in eventsInsert.
const aggregates = 50

// write commits numbered events, after so many earlier ones. One in 301 is poisoned for every service.
func (m *market) write(ctx context.Context, earlier, rate int, end time.Time) error {
	began := time.Now()
	for time.Now().Before(end) {
		due := earlier + int(time.Since(began).Seconds()*float64(rate))
		_, err := m.db.Exec(ctx, eventsInsert, due, m.names())
		if err := m.unlessRestart(err); err != nil {
			return fmt.Errorf("write events: %w", err)
		}
		if err := pause(ctx, 100*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// writeMore commits so many further events at once. No other writer and no fault of PostgreSQL may be under way.
func (m *market) writeMore(ctx context.Context, events int) error {
	written, err := m.written(ctx)
	if err != nil {
		return err
	}
	if _, err := m.db.Exec(ctx, eventsInsert, written+events, m.names()); err != nil {
		return fmt.Errorf("write events: %w", err)
	}
	return nil
}

func (m *market) written(ctx context.Context) (events int, err error) {
	if err := m.db.QueryRow(ctx, `SELECT events FROM written`).Scan(&events); err != nil {
		return 0, fmt.Errorf("count the written events: %w", err)
	}
	return events, nil
}
