package environment

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// poolSize is enough for a repair: its lock, its ledger, its snapshot and its receipts.
const poolSize = 4

// The pooler cleans up after nobody, and gives each transaction another session. The application's role has settings under
// which relay must not run.
func TestEveryCommandBehindPgBouncer(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, mode := range []string{"transaction", "session"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			if mode == "session" {
				sandbox.Full(t)
			}
			tr, role := newTour(t), sandbox.Name(t)
			trap := tr.trap("a statement has run with the search_path of the role", "P0001")
			tr.Exec(fmt.Sprintf(`CREATE ROLE %[1]s LOGIN SUPERUSER PASSWORD 'of-the-application';
				ALTER ROLE %[1]s SET search_path = public, trap, pg_catalog; ALTER ROLE %[1]s SET statement_timeout = '5min';
				ALTER ROLE %[1]s SET TimeZone = 'Asia/Tokyo'; ALTER ROLE %[1]s SET DateStyle = German; CREATE SCHEMA trap`, role))
			for _, f := range []string{"current_setting(text)", "pg_relation_filenode(regclass)", "hashtextextended(text, bigint)"} {
				tr.Exec(`CREATE FUNCTION trap.` + f + ` RETURNS text ` + trap)
			}
			direct := tr.Database + "&user=" + role + "&password=of-the-application"
			tr.usePgBouncer(direct, "pool_mode = "+mode, fmt.Sprint("default_pool_size = ", poolSize),
				"server_round_robin = 1", "server_reset_query =")

			fresh := sandbox.Connect(t, direct)
			pristine := sessionState(t, fresh)
			tr.must(fresh.Close(t.Context()))
			tr.after = func(command string) {
				for pid, state := range pooledSessions(t, tr.database) {
					if left := slices.DeleteFunc(state, func(s string) bool { return slices.Contains(pristine, s) }); len(left) > 0 {
						t.Fatalf("relay %s has left in server process %d: %q", command, pid, left)
					}
				}
			}
			tr.after("has not run, but the test")
			tr.take()
		})
	}
}

// pooledSessions returns the state of every session of the pool, by occupying all of them at once.
func pooledSessions(t *testing.T, pooled string) map[int][]string {
	t.Helper()
	sessions := map[int][]string{}
	for range poolSize {
		conn := sandbox.Connect(t, pooled)
		defer conn.Close(t.Context())
		tx, err := conn.Begin(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = tx.Rollback(t.Context()) }() // else the pooler would replace the session
		var pid int
		if err := tx.QueryRow(t.Context(), `SELECT pg_backend_pid()`, pgx.QueryExecModeExec).Scan(&pid); err != nil {
			t.Fatal(err)
		}
		sessions[pid] = sessionState(t, conn)
	}
	if len(sessions) != poolSize {
		t.Fatalf("the pool has the sessions %v", slices.Sorted(maps.Keys(sessions)))
	}
	return sessions
}

// sessionState returns all that a session keeps between transactions. The pooler itself names prepared statements PGBOUNCER_n, and
// gives each client its application_name.
func sessionState(t *testing.T, conn *pgx.Conn) []string {
	t.Helper()
	rows, _ := conn.Query(t.Context(), `
		SELECT name || ' = ' || setting FROM pg_settings WHERE name <> 'application_name' AND (source = 'session' OR setting <> reset_val)
		UNION ALL SELECT 'advisory lock ' || objid FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()
		UNION ALL SELECT 'prepared ' || statement FROM pg_prepared_statements WHERE name NOT LIKE 'PGBOUNCER%'
		UNION ALL SELECT 'cursor ' || name FROM pg_cursors WHERE is_holdable
		UNION ALL SELECT 'temporary table ' || relname FROM pg_class WHERE relnamespace = pg_my_temp_schema()
		UNION ALL SELECT 'temporary slot ' || slot_name FROM pg_replication_slots WHERE active_pid = pg_backend_pid()
		UNION ALL SELECT 'LISTEN ' || pg_listening_channels()`, pgx.QueryExecModeExec)
	state, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		t.Fatal(err)
	}
	return state
}

func TestBlockedDetachBehindPgBouncerNamesTheLock(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	tr := newTour(t)
	tr.database = tr.Database
	tr.setUp()
	tr.startRelay()
	tr.WaitConfirmed()
	reader := harness.Connect(t, tr.World)
	_, err := reader.Exec(t.Context(), `BEGIN; SELECT FROM outbox`)
	tr.must(err)
	_, output := tr.run(sandbox.Pooled(t, tr.Database), "outbox prune --older-than=24h --wait=1s")
	harness.Says(t, "prune", output, "for a lock")
	listing := regexp.MustCompile(`SELECT pid, [^;]*`).FindString(output)
	tr.await("the printed statement finds the reader", fmt.Sprintf(`%d IN (SELECT pid FROM (%s) AS listed)`, reader.PgConn().PID(), listing))
}
