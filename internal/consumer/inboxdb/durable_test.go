package inboxdb

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// The setting is never lowered, and the session keeps its own for whoever uses the connection next.
func TestEachTransactionRaisesAnAsynchronousCommit(t *testing.T) {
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
		{"on", "off", "local", 0},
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

// The start is given an old session of the pooler, and the sessions that replace it have the database's new setting.
func TestCommitModeIsRaisedInEachSessionOfAPooler(t *testing.T) {
	t.Parallel()
	url := sandbox.Database(t)
	conn, err := pgx.Connect(t.Context(), sandbox.Pooled(t, url)+"&default_query_exec_mode=cache_describe")
	must(t, err)
	defer conn.Close(t.Context())
	_, err = conn.Exec(t.Context(), `ALTER DATABASE `+conn.Config().Database+` SET synchronous_commit = off`)
	must(t, err)
	d, err := Open(t.Context(), conn, 0, (&logBuffer{}).logger())
	must(t, err)
	must(t, d.Inspect(t.Context(), func(tx pgx.Tx) error {
		expectCommitMode(t, tx, "on")
		return nil
	}))

	// A pooler closes the session of a client that leaves within a transaction.
	leaving, err := pgx.ConnectConfig(t.Context(), conn.Config())
	must(t, err)
	_, err = leaving.Exec(t.Context(), `BEGIN`)
	must(t, err)
	must(t, leaving.Close(t.Context()))

	expectCommitMode(t, conn, "off")
	must(t, d.DoMarked(t.Context(), Mark{}, &pgx.Batch{}, func(tx pgx.Tx) error {
		expectCommitMode(t, tx, "local")
		return nil
	}))
	expectCommitMode(t, conn, "off")
}

// A reload of the configuration reaches a session between two statements of a transaction.
func TestReloadLeavesTheCommitModeOfATransaction(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{})
	must(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	conn, err := pgx.Connect(t.Context(), pg.URL("postgres"))
	must(t, err)
	defer conn.Close(t.Context())
	_, err = conn.Exec(t.Context(), `ALTER SYSTEM SET synchronous_commit = off`)
	must(t, err)
	d, err := Open(t.Context(), conn, 0, (&logBuffer{}).logger())
	must(t, err)
	must(t, d.DoMarked(t.Context(), Mark{}, &pgx.Batch{}, func(tx pgx.Tx) error {
		var before time.Time
		must(t, tx.QueryRow(t.Context(), `SELECT pg_conf_load_time() WHERE pg_reload_conf()`).Scan(&before))
		sandbox.WaitFor(t, sandbox.Patience, "the session reloads", func() (reloaded bool, err error) {
			err = tx.QueryRow(t.Context(), `SELECT pg_conf_load_time() > $1`, before).Scan(&reloaded)
			return reloaded, err
		})
		expectCommitMode(t, tx, "on")
		return nil
	}))
	expectCommitMode(t, conn, "off")
}

// querier is a connection or a transaction.
type querier interface {
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

func expectCommitMode(t *testing.T, session querier, want string) {
	t.Helper()
	var got string
	must(t, session.QueryRow(t.Context(), `SHOW synchronous_commit`).Scan(&got))
	if got != want {
		t.Errorf("synchronous_commit is %s, want %s", got, want)
	}
}
