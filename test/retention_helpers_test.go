package test

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// insertOld commits the events from first to last at once, as if they had been written so many hours ago.
func insertOld(w *harness.World, first, last, hours int) {
	w.Exec(`INSERT INTO outbox (id, topic, payload, created_at) SELECT `+idSQL+`, 'order.created', '{}', now() - $3 * interval '1 hour'
		FROM generate_series($1::int, $2::int) i`, first, last, hours)
}

// kept returns the ids that are still in the outbox.
func kept(w *harness.World) []string {
	rows, err := w.Conn.Query(context.Background(), `SELECT id::text FROM outbox ORDER BY id`)
	if err != nil {
		return []string{err.Error()}
	}
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return []string{err.Error()}
	}
	return ids
}

func expectKept(t *testing.T, w *harness.World, want ...string) {
	t.Helper()
	if got := kept(w); !slices.Equal(got, want) {
		t.Errorf("the outbox has %d rows, want %d: %v, want %v", len(got), len(want), got, want)
	}
}

// aged waits until prune may delete all rows: until they are older than the duplicate window, the least age that it takes.
func aged(t *testing.T, w *harness.World) {
	t.Helper()
	sandbox.WaitFor(t, harness.Limit, "the rows are old enough", func() (old bool, err error) {
		err = w.Conn.QueryRow(t.Context(), `SELECT max(created_at) < clock_timestamp() - interval '110 ms' FROM outbox`).Scan(&old)
		return old, err
	})
}
