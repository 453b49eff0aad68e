package inbox

import (
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

func emptyDatabase(t *testing.T) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), sandbox.Database(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	return pool
}

func execAll(t *testing.T, pool *pgxpool.Pool, statements ...string) {
	t.Helper()
	for _, statement := range statements {
		if _, err := pool.Exec(t.Context(), statement); err != nil {
			t.Errorf("%v:\n%s", err, statement)
		}
	}
}

// Statements that need no lock on a table wait for no dump, and block no handler.
func TestDDLLocksNoCurrentTable(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pool := emptyDatabase(t)
	execAll(t, pool, DDL())
	err := pgx.BeginFunc(t.Context(), pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(t.Context(), `LOCK processed_events, inbox_sequences, inbox_dead, inbox_held, inbox_discarded, inbox_expired,
			inbox_consumers, inbox_horizons, inbox_replicas`)
		execAll(t, pool, `SET LOCAL lock_timeout = '5s';`+DDL())
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Concurrent replicas and migration tools arrive at the same tables, from none and from those of each release.
func TestDDLReachesCurrentTables(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pool := emptyDatabase(t)
	execAll(t, pool, DDL())
	describe := func(t *testing.T, pool *pgxpool.Pool) (all []string) {
		t.Helper()
		err := pool.QueryRow(t.Context(), `SELECT ARRAY(
			SELECT concat_ws(' ', table_name, ordinal_position, column_name, data_type) FROM information_schema.columns WHERE table_schema = current_schema()
			UNION ALL SELECT indexname FROM pg_indexes WHERE schemaname = current_schema() ORDER BY 1)`).Scan(&all)
		if err != nil {
			t.Fatal(err)
		}
		return all
	}
	want := describe(t, pool)
	ways := map[string]func(*pgxpool.Pool){
		"at once": func(pool *pgxpool.Pool) {
			var replicas sync.WaitGroup
			for range 4 {
				replicas.Go(func() { execAll(t, pool, DDL()) })
			}
			replicas.Wait()
		},
		"split at each semicolon": func(pool *pgxpool.Pool) { execAll(t, pool, strings.SplitAfter(DDL(), ";")...) },
	}
	for _, release := range []string{"", "0.3.0", "0.4.0", "0.5.0"} {
		for name, migrate := range ways {
			// The current tables are later in the search_path, and must not be mistaken for this schema's.
			schema := pgx.Identifier{release + " " + name}.Sanitize()
			config := pool.Config()
			config.ConnConfig.RuntimeParams["search_path"] = schema + ", public"
			tenant, err := pgxpool.NewWithConfig(t.Context(), config)
			if err != nil {
				t.Fatal(err)
			}
			execAll(t, pool, `CREATE SCHEMA `+schema)
			if release != "" {
				execAll(t, tenant, tablesOf(t, release))
			}
			migrate(tenant)
			if got := describe(t, tenant); !slices.Equal(got, want) {
				t.Errorf("%s: %q, want %q", schema, got, want)
			}
			tenant.Close()
		}
	}
}

func tablesOf(t testing.TB, release string) string {
	t.Helper()
	ddl, err := os.ReadFile("testdata/tables-" + release + ".sql")
	if err != nil {
		t.Fatal(err)
	}
	return string(ddl)
}
