package inboxdb

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// The setting is never lowered, and the session keeps its own for whoever uses the connection next.
func TestOnlyAnAsynchronousStartRaisesTheCommitMode(t *testing.T) {
	t.Parallel()
	conn, err := pgx.Connect(t.Context(), sandbox.Database(t))
	must(t, err)
	defer conn.Close(t.Context())
	set := func(value string) {
		_, err := conn.Exec(t.Context(), `SET synchronous_commit = `+value)
		must(t, err)
	}
	for _, c := range []struct {
		atStart, later, want string
		logged               int
	}{
		{"off", "off", "local", 1},
		{"false", "off", "local", 1},
		{"off", "remote_apply", "remote_apply", 1},
		{"on", "on", "on", 0},
		{"on", "off", "off", 0},
	} {
		log := &logBuffer{}
		d, err := Open(t.Context(), conn, 0, log.logger())
		must(t, err)
		set(c.atStart)
		for range 2 {
			must(t, d.Inspect(t.Context(), func(pgx.Tx) error { return nil }))
		}
		set(c.later)
		var during, after string
		must(t, d.DoMarked(t.Context(), Mark{}, &pgx.Batch{}, func(tx pgx.Tx) error {
			return tx.QueryRow(t.Context(), `SHOW synchronous_commit`).Scan(&during)
		}))
		must(t, conn.QueryRow(t.Context(), `SHOW synchronous_commit`).Scan(&after))
		if during != c.want || after != c.later || strings.Count(log.String(), "\n") != c.logged {
			t.Errorf("%+v: %s in the transaction, %s after it, and the log:\n%s", c, during, after, log)
		}
	}
}
