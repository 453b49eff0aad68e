package inbox

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

// noFailure fails the test if an attempt counts against an event.
func noFailure(t testing.TB) func(Message, Outcome) {
	return func(m Message, outcome Outcome) {
		if outcome == Failed || outcome == DeadLettered {
			t.Errorf("event %s: %s", m.ID, outcome)
		}
	}
}

// otherDB hides that a pool is one of pgx, as an adapter does.
type otherDB struct{ DB }

// The first server goes silent while a handler waits for it, and the same address then leads to another one.
func TestFollowsASilentDatabase(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, kind := range []string{"a pool of pgx", "another DB"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			m.keepProductionLimits()
			next, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{})
			m.must(err)
			t.Cleanup(func() { _ = next.Close() })
			nextURL := sandbox.DatabaseOn(t, next)
			second, err := pgxpool.New(t.Context(), nextURL)
			m.must(err)
			t.Cleanup(second.Close)
			_, err = second.Exec(t.Context(), DDL()+`CREATE TABLE effects (n serial, event_id text, aggregate_id text, sequence bigint)`)
			m.must(err)

			var vanished atomic.Bool
			leadToPrimary := func(c *pgxpool.Config) {
				c.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
					if vanished.Load() {
						c.Config = second.Config().ConnConfig.Config
					}
					return nil
				}
			}
			s := m.service(Service{ConfigurePool: leadToPrimary, Config: Config{Observe: noFailure(t), Concurrency: 2}})
			vanish := sync.OnceFunc(func() {
				m.pgProxy.Freeze()
				vanished.Store(true)
			})
			s.Handle = func(ctx context.Context, tx pgx.Tx, msg Message) error {
				vanish()
				return effect(context.WithoutCancel(ctx), tx, msg)
			}
			if kind == "another DB" {
				pool, err := s.openPool(t.Context(), func(err error) { t.Error(err) })
				m.must(err)
				t.Cleanup(pool.Close)
				s.DatabaseURL, s.Config.DB = "", otherDB{pool}
			}
			m.serve(s)
			m.publishNumbered(0, 3)
			sandbox.WaitFor(t, limit, "the server vanishes", func() (bool, error) { return vanished.Load(), nil })
			for i := 1; i < 9; i++ {
				m.publishNumbered(i, 3)
			}
			m.pool = second
			m.expect(9, 3)
			m.pgProxy.Cut()
		})
	}
}

// After a restart, the transactions that have begun on the new server before Run notices it go on.
func TestSlowHandlerIsNotInterrupted(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	log := &logBuffer{}
	r := m.heldServer(Config{Log: log.logger()}) // which has not seen the server yet, so it looks new
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stopped := make(chan struct{})
	err := r.transaction(ctx, func(tx pgx.Tx) error {
		go func() {
			defer close(stopped)
			r.db.FollowPrimary(ctx)
		}()
		log.wait(t, "interrupted_transactions=0")
		return effect(ctx, tx, Message{ID: "slow"})
	})
	cancel()
	<-stopped
	m.must(err)
	m.untilRows("effects", 1)
}

func TestFollowsAReadOnlyDatabase(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"at the start", "later"} {
		t.Run(when, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			m.keepProductionLimits()
			admin, err := pgx.Connect(t.Context(), m.url)
			m.must(err)
			defer admin.Close(t.Context())
			readOnly := func(on bool) {
				_, err := admin.Exec(t.Context(), fmt.Sprintf(`ALTER DATABASE %s SET default_transaction_read_only = %t`, admin.Config().Database, on))
				m.must(err)
			}
			readOnly(when == "at the start")
			r := m.start(Config{Observe: noFailure(t)})
			if when == "later" {
				m.publish("first", "", 0)
				m.untilRows("effects", 1)
				m.exec(`DELETE FROM effects`)
				readOnly(true)
				m.pgProxy.Cut()
			}
			m.publishMany(8, 4)
			r.log.wait(t, "read-only")
			readOnly(false)
			m.expect(8, 4)
		})
	}
}

// A handler that writes where it may not has failed, although the error is that of a read-only session.
func TestHandlersReadOnlyErrorCounts(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.start(Config{Attempts: 2, Handle: func(ctx context.Context, tx pgx.Tx, _ Message) error {
		_, err := tx.Exec(ctx, `SET TRANSACTION READ ONLY; DELETE FROM effects`)
		return err
	}})
	m.publishMany(1, 1)
	m.until(`SELECT reason LIKE '%25006%' FROM inbox_dead`)
}
