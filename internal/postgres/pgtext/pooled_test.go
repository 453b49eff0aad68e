package pgtext

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

// onePooledSession returns the URL of a new database behind a transaction pooler whose clients all share one server
// session.
func onePooledSession(t *testing.T, settings ...string) (pooled, direct string) {
	t.Helper()
	direct = sandbox.Database(t)
	return sandbox.Pooled(t, direct, append(settings, "default_pool_size = 1")...), direct
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect fails the test at any warning, since the server would log it for each statement.
func connect(t *testing.T, url, script string) *pgx.Conn {
	t.Helper()
	config, err := pgx.ParseConfig(url)
	must(t, err)
	config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe
	config.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) { t.Errorf("%s: %s", n.Severity, n.Message) }
	SetOnConnect(&config.Config, script)
	conn, err := pgx.ConnectConfig(t.Context(), config)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

const showSettings = `SELECT concat_ws(' ', current_setting('search_path'), current_setting('row_security'), current_setting('IntervalStyle'))`

func TestSettingsReachEveryRequestAndNoOtherClient(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pooled, direct := onePooledSession(t)
	_, err := connect(t, direct, "").Exec(ctx, `DO $$BEGIN EXECUTE format('ALTER DATABASE %1$I SET IntervalStyle = iso_8601;
		ALTER DATABASE %1$I SET default_transaction_isolation = serializable', current_database()); END$$`)
	must(t, err)
	const theirs, ours = `"$user", public on iso_8601`, "pg_catalog off postgres"

	query := func(mode pgx.QueryExecMode) func(*pgx.Conn) (string, error) {
		return func(conn *pgx.Conn) (s string, err error) {
			err = conn.QueryRow(ctx, showSettings, mode).Scan(&s)
			return s, err
		}
	}
	show := query(pgx.QueryExecModeExec)
	requests := map[string]func(*pgx.Conn) (string, error){
		"simple": query(pgx.QueryExecModeSimpleProtocol), "extended": show, "described": query(pgx.QueryExecModeCacheDescribe),
		"transaction": func(conn *pgx.Conn) (s string, err error) {
			err = pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, func(pgx.Tx) error {
				s, err = show(conn)
				return err
			})
			return s, err
		},
		"pipeline that begins": func(conn *pgx.Conn) (string, error) {
			rows, err := state.Send(ctx, conn, state.Statement{SQL: "BEGIN ISOLATION LEVEL READ COMMITTED"}, state.Statement{SQL: showSettings})
			if err != nil {
				return "", err
			}
			_, err = conn.Exec(ctx, "COMMIT")
			return string(rows[0][0]), err
		},
		"after errors": func(conn *pgx.Conn) (string, error) {
			for _, sql := range []string{"no syntax", "SELECT 1/0"} {
				_, simple := conn.Exec(ctx, sql)
				_, extended := state.Send(ctx, conn, state.Statement{SQL: sql}, state.Statement{SQL: "SELECT"})
				if !errors.As(simple, new(*pgconn.PgError)) || !errors.As(extended, new(*pgconn.PgError)) {
					t.Errorf("%s: %v and %v", sql, simple, extended)
				}
			}
			must(t, conn.Ping(ctx))
			return show(conn)
		},
	}
	application := connect(t, pooled, "")
	expect := func(what string, conn *pgx.Conn, request func(*pgx.Conn) (string, error), want string) {
		t.Helper()
		if got, err := request(conn); got != want || err != nil {
			t.Errorf("%s: %q, want %q (%v)", what, got, want, err)
		}
	}
	for _, url := range []string{pooled, direct} {
		conn := connect(t, url, "SET search_path = pg_catalog; SET row_security = off;"+Set()+Unlimited)
		if Pooled(conn.PgConn()) != (url == pooled) {
			t.Errorf("%s: Pooled is wrong", url)
		}
		for name, request := range requests {
			expect(name, conn, request, ours)
			expect("the application after "+name, application, show, theirs)
		}
		must(t, pgx.BeginFunc(ctx, conn, func(pgx.Tx) error {
			err := Apply(ctx, conn.PgConn(), Reset()+"RESET row_security;")
			expect("in the transaction of a reset", conn, show, "pg_catalog on iso_8601")
			return err
		}))
		expect("after a reset", conn, show, "pg_catalog on iso_8601")
		expect("the application after a reset", application, show, theirs)
	}
}

// Such a pooler gives a replication connection an ordinary, shared session.
func TestPoolerThatIgnoresTheReplicationParameter(t *testing.T) {
	t.Parallel()
	pooled, _ := onePooledSession(t, "ignore_startup_parameters = replication")
	connect(t, pooled+"&replication=database", "SET search_path = pg_catalog;")
	var path string
	must(t, connect(t, pooled, "").QueryRow(t.Context(), "SHOW search_path").Scan(&path))
	if path != `"$user", public` {
		t.Errorf("the next client has search_path %s", path)
	}
}

func TestStatementOutsideATransactionGivesUp(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	pooled, direct := onePooledSession(t)
	conn, holder := connect(t, pooled, "SET search_path = pg_catalog;"), connect(t, direct, "")
	_, err := holder.Exec(ctx, "CREATE TABLE t ()")
	must(t, err)
	must(t, pgx.BeginFunc(ctx, holder, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "LOCK t")
		if err := ExecOutsideTransaction(ctx, conn.PgConn(), "VACUUM public.t", 50*time.Millisecond); !errors.Is(err, ErrTimeout) {
			t.Errorf("beside a lock: %v", err)
		}
		return err
	}))
	must(t, ExecOutsideTransaction(ctx, conn.PgConn(), "VACUUM public.t", time.Minute))
}

func TestScriptHasOnlySettings(t *testing.T) {
	for _, script := range []string{"SELECT 1;", "SET LOCAL jit = off;", "SET a = 'it''s';", "SET a = '';"} {
		if list, err := parseScript(script, 18); err == nil {
			t.Errorf("%s: %v", script, list)
		}
	}
}

// The driver sends nothing for a context that has ended, so no response tells that the connection is still idle.
func TestUnsentStatementKeepsTheSettings(t *testing.T) {
	t.Parallel()
	pooled, _ := onePooledSession(t)
	conn := connect(t, pooled, "SET search_path = pg_catalog;")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := ExecOutsideTransaction(ended, conn.PgConn(), "VACUUM", time.Minute); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	var path string
	must(t, conn.QueryRow(t.Context(), "SHOW search_path", pgx.QueryExecModeExec).Scan(&path))
	if path != "pg_catalog" {
		t.Errorf("the next statement has search_path %s", path)
	}
}

// Requests and responses exceed the buffers of both sockets, so the driver must read while it writes.
func TestLargePipeline(t *testing.T) {
	t.Parallel()
	pooled, _ := onePooledSession(t)
	conn := connect(t, pooled, "SET search_path = pg_catalog;")
	echo := state.Statement{SQL: "SELECT $1::text", Args: []any{strings.Repeat("x", 1<<20)}}
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(30*time.Second))
	defer cancel()
	rows, err := state.Send(ctx, conn, append(slices.Repeat([]state.Statement{echo}, 24), state.Statement{SQL: "SHOW search_path"})...)
	must(t, err)
	if path := string(rows[0][0]); path != "pg_catalog" {
		t.Errorf("the last statement has search_path %s", path)
	}
}
