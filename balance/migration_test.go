package balance_test

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// skipEvents commits events that the slot never delivers, so they are missing.
func skipEvents(w *harness.World, n int) {
	w.Exec(`INSERT INTO outbox (topic, payload) SELECT 'a', '{}' FROM generate_series(1, $1::int)`, n)
	w.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, w.Slot)
}

// withMissingEvents returns a world that lacks two events, and whose slot no relay reads.
func withMissingEvents(t *testing.T, cfg harness.Config) (*harness.World, balance.Repair) {
	t.Helper()
	w := harness.New(t, cfg)
	skipEvents(w, 2)
	r := repairOf(t, w)
	r.Wait = 0
	return w, r
}

// migrate alters the outbox, and fails with SQLSTATE 55P03 if it has waited too long.
func migrate(ctx context.Context, w *harness.World, lockTimeout time.Duration) error {
	_, err := w.Conn.Exec(ctx, fmt.Sprintf(`SET LOCAL lock_timeout = %d; ALTER TABLE outbox ADD IF NOT EXISTS note text`, lockTimeout.Milliseconds()))
	return err
}

// mustMigrate is called while a comparison waits for its caller. Unless that gives way, its lock lasts for ever.
func mustMigrate(t *testing.T, w *harness.World) {
	t.Helper()
	if err := migrate(t.Context(), w, sandbox.Patience); err != nil {
		t.Errorf("the migration: %v", err)
	}
}

// through puts a proxy before the server of a URL.
func through(t *testing.T, database string) (*sandbox.Proxy, string) {
	t.Helper()
	parsed, err := url.Parse(database)
	if err != nil {
		t.Fatal(err)
	}
	proxy := harness.Proxy(t, parsed.Host)
	return proxy, strings.Replace(database, parsed.Host, proxy.Addr(), 1)
}

// The migration runs while the operator reads the plan.
func TestRepairKeepsTheAnswer(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	errNo := errors.New("no")
	for name, c := range map[string]struct {
		pooled          bool
		furtherEvents   int
		answer          error
		questions, sent int
	}{
		"yes":                 {questions: 1, sent: 2},
		"yes behind a pooler": {pooled: true, questions: 1, sent: 2},
		"no":                  {answer: errNo, questions: 1},
		"the plan grows":      {furtherEvents: 1, questions: 2, sent: 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, r := withMissingEvents(t, harness.Config{})
			if c.pooled { // no slot can be read through a pooler, so a leader must tell that nothing is pending
				w.Start("--audit-every=0").WaitLog("msg=leading")
				r.DatabaseURL = sandbox.Pooled(t, w.Database)
				r.Wait = harness.Limit
				w.WaitConfirmed()
			}
			questions := 0
			r.Agree = func(balance.Plan) (bool, error) {
				questions++
				if questions == 1 {
					mustMigrate(t, w)
				}
				if questions == 1 && c.furtherEvents > 0 {
					skipEvents(w, c.furtherEvents)
				}
				return c.answer == nil, c.answer
			}
			report, done, err := r.Run(sandbox.Patient(t))
			if !errors.Is(err, c.answer) || done != (c.answer == nil) || questions != c.questions {
				t.Fatalf("done: %t, after %d questions: %v", done, questions, err)
			}
			if w.Count() != c.sent || report.Sent != uint64(c.sent) {
				t.Errorf("the stream has %d events and the report %d, want %d", w.Count(), report.Sent, c.sent)
			}
		})
	}
}

func TestAcceptAsksAgain(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, r := withMissingEvents(t, harness.Config{})
	questions := 0
	accept := balance.Accept{Config: r.Config, Only: "true", Agree: func(*balance.Report, int) (bool, error) {
		questions++
		if questions == 1 {
			mustMigrate(t, w)
		}
		return questions == 1, nil
	}}
	report, accepted, err := accept.Run(sandbox.Patient(t))
	if err != nil || questions != 2 || accepted != 0 || report.Count(balance.Missing) != 2 {
		t.Fatalf("%d events are accepted after %d questions: %v", accepted, questions, err)
	}
}

// The watcher's connection is the third one. It costs at most a query a second, and a migration with a timeout interrupts nothing.
func TestImpatientMigrationInterruptsNothing(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, r := withMissingEvents(t, harness.Config{})
	proxy, database := through(t, w.Database)
	var logins, queries atomic.Int64
	proxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		switch {
		case m.ToServer:
		case m.Type == 'K': // BackendKeyData
			logins.Add(1)
		case m.Type == 'Z': // ReadyForQuery
			queries.Add(1)
		}
		return sandbox.Forward
	})
	r.DatabaseURL = database
	errOverran := errors.New("a migration has overrun its lock_timeout")
	overran := false
	r.GaveWay = func(reason string) {
		if !overran {
			t.Errorf("the repair gives way: %s", reason)
		}
	}
	r.Agree = func(balance.Plan) (bool, error) {
		began, loginsBefore, queriesBefore := time.Now(), logins.Load(), queries.Load()
		for range 3 {
			overran = migrateImpatiently(t, w)
			if overran {
				return false, errOverran
			}
		}
		sandbox.WaitFor(t, harness.Limit, "the watcher has asked", func() (bool, error) {
			return queries.Load() > queriesBefore, nil
		})
		const ofLogin = 2
		logins, queries := logins.Load()-loginsBefore, queries.Load()-queriesBefore
		most := ofLogin + 1 + int64(time.Since(began).Seconds())
		if logins > 1 || queries > most {
			t.Errorf("%d logins and %d queries in %s", logins, queries, time.Since(began))
		}
		return true, nil
	}
	// After an overrun the repair may rightly have given way, so the test declines it and begins another.
	sandbox.WaitFor(t, harness.Limit, "all migrations of a repair keep their timeout", func() (bool, error) {
		overran = false
		_, _, err := r.Run(sandbox.Patient(t))
		if errors.Is(err, errOverran) {
			return false, err
		}
		if err != nil || w.Count() != 2 {
			t.Fatalf("%d events are sent: %v", w.Count(), err)
		}
		return true, nil
	})
}

// migrateImpatiently runs a migration that must end at its lock_timeout of 2 s. It reports whether that has overrun
// the 3 s after which relay gives way, as it does if its server process stalls. Its result then proves nothing.
func migrateImpatiently(t *testing.T, w *harness.World) (overran bool) {
	t.Helper()
	began := time.Now()
	err := migrate(t.Context(), w, 2*time.Second)
	if time.Since(began) >= 3*time.Second {
		return true
	}
	if refusal, _ := errors.AsType[*pgconn.PgError](err); refusal == nil || refusal.Code != "55P03" {
		t.Errorf("the migration ends with %v", err)
	}
	return false
}

// The migration has the second table when verify begins, and then wants the first one.
func TestVerifyHoldsNoTableWhileItWaitsForAnother(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const columns = `(id uuid PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL)`
	w := harness.New(t, harness.Config{
		Table: "public.a", Flags: []string{"--table", "public.b"}, DDL: []string{`CREATE TABLE a ` + columns, `CREATE TABLE b ` + columns},
	})
	cfg := repairOf(t, w).Config
	cfg.Wait = 0
	cfg.Slot.Tables = []outbox.Table{{Schema: "public", Name: "a"}, {Schema: "public", Name: "b"}}
	locked := make(chan struct{})
	connections := 0
	cfg.BeforeConnect = func(ctx context.Context, _ *pgx.ConnConfig) error {
		connections++
		if connections != 2 { // the second is the snapshot's, which follows the inspection
			return nil
		}
		defer close(locked)
		_, err := w.Conn.Exec(ctx, `BEGIN; ALTER TABLE b ADD note text`)
		return err
	}
	var verify sync.WaitGroup
	defer verify.Wait()
	verify.Go(func() {
		if _, err := balance.Compare(sandbox.Patient(t), cfg); err != nil {
			t.Errorf("verify: %v", err)
		}
	})
	<-locked
	sandbox.WaitFor(t, harness.Limit, "verify waits for its lock", func() (waits bool, err error) {
		err = w.Conn.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM pg_locks WHERE relation = 'b'::regclass AND NOT granted
			AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))`).Scan(&waits)
		return waits, err
	})
	if _, err := w.Conn.Exec(t.Context(), `LOCK TABLE a NOWAIT`); err != nil {
		t.Errorf("the migration of the first table: %v", err)
	}
	w.Exec(`COMMIT`)
}
