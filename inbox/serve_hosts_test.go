package inbox

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

// viaTwoHosts returns a URL whose first host is the consumerWorld's proxy, and whose second is the same server without it.
func (m *consumerWorld) viaTwoHosts() string {
	direct := sandbox.PG(m.t).Addr()
	return strings.Replace(m.url, direct, m.pgProxy.Addr()+","+direct, 1)
}

// expectStop fails the test if the consumer does not return.
func (m *consumerWorld) expectStop(r *running) {
	m.t.Helper()
	stopped := make(chan error, 1)
	go func() { stopped <- r.stop() }()
	select {
	case err := <-stopped:
		m.must(err)
	case <-time.After(sandbox.Stretch(limit)):
		m.pgProxy.Cut()
		m.t.Fatal("the consumer does not stop")
	}
}

// Both hosts lead to one server, so no change of the primary frees a worker that pings an idle connection.
func TestServeLeavesASilentHost(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.keepProductionLimits()
	defer m.pgProxy.Cut()
	var logins, inWork atomic.Int32 // at the silent host; handlers
	together := make(chan struct{})
	r := m.serve(Service{
		DatabaseURL: m.viaTwoHosts(), Config: Config{Observe: noFailure(t)},
		ConfigurePool: func(c *pgxpool.Config) {
			c.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return true } // as after an idle second
			c.ConnConfig.AfterNetConnect = func(_ context.Context, _ *pgconn.Config, conn net.Conn) (net.Conn, error) {
				if conn.RemoteAddr().String() == m.pgProxy.Addr() {
					logins.Add(1)
				}
				return conn, nil
			}
		},
		Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			if msg.Sequence == 0 { // each of these needs a connection of its own
				if inWork.Add(1) == DefaultConcurrency {
					close(together)
				}
				wait(together, limit)
			}
			return effect(ctx, tx, msg)
		},
	})
	m.publishNumbered(0, 1)
	m.expect(1, 1)
	m.until(`SELECT bool_and(state = 'idle') FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()`)
	m.pgProxy.Freeze()
	m.publishNumbered(1, 1)
	m.expect(2, 1)

	logins.Store(0)
	for i := range DefaultConcurrency {
		m.publish(fmt.Sprint("together", i), fmt.Sprint("b", i), 0)
	}
	m.expect(2+DefaultConcurrency, 1)
	if n := logins.Load(); n > 0 {
		t.Errorf("%d more logins have waited for the silent host", n)
	}
	m.expectStop(r)
}

// The database is silent for longer than all limits of the pool, and no other server replaces it.
func TestServeKeepsATransactionThatWaitsForALock(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.keepProductionLimits()
	lock, err := m.pool.Begin(t.Context())
	m.must(err)
	defer lock.Rollback(t.Context()) //nolint:errcheck // in case the test fails earlier
	_, err = lock.Exec(t.Context(), `LOCK effects IN SHARE MODE`)
	m.must(err)
	var calls atomic.Int32
	r := m.serve(Service{Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		calls.Add(1)
		return effect(ctx, tx, msg)
	}})
	m.publishNumbered(0, 1)
	m.until(`EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation')`)
	m.pgProxy.Freeze()
	r.log.wait(t, "the database does not answer")
	m.pgProxy.Thaw()
	m.must(lock.Rollback(t.Context()))
	m.expect(1, 1)
	if n := calls.Load(); n != 1 {
		t.Errorf("the handler was called %d times", n)
	}
}

// Without the cancel request, the backend would go on although its client is gone.
func TestServeCancelsAStatementAtTheTimeout(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.serve(Service{Config: Config{Attempts: 1, Timeout: time.Second}, Handle: func(ctx context.Context, tx pgx.Tx, _ Message) error {
		_, err := tx.Exec(ctx, `SELECT pg_sleep(3600)`)
		return err
	}})
	m.publishNumbered(0, 1)
	m.until(`SELECT reason LIKE '%deadline%' FROM inbox_dead`)
	m.until(`NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep')`)
}

// The handler leaves its connection intact, so only the rollback meets the silence.
func TestServeStopsBesideASilentDatabase(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.keepProductionLimits()
	var frozen atomic.Bool
	r := m.serve(Service{Config: Config{StopTimeout: time.Millisecond}, Handle: func(ctx context.Context, _ pgx.Tx, _ Message) error {
		m.pgProxy.Freeze()
		frozen.Store(true)
		<-ctx.Done()
		return ctx.Err()
	}})
	m.publishNumbered(0, 1)
	sandbox.WaitFor(t, limit, "the handler runs", func() (bool, error) { return frozen.Load(), nil })
	m.expectStop(r)
}

// The handler has a context of its own, so only the news of another primary interrupts it.
func TestServeFollowsAFailoverWhileItStops(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.keepProductionLimits()
	first := m.service(Service{}).DatabaseURL
	m.moveTo(sandbox.PostgresConfig{})
	var frozen, promoted atomic.Bool
	r := m.serve(Service{
		DatabaseURL: first, Config: Config{StopTimeout: time.Millisecond},
		ConfigurePool: func(c *pgxpool.Config) {
			c.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
				if promoted.Load() {
					c.Config = m.pool.Config().ConnConfig.Config
				}
				return nil
			}
		},
		Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			m.pgProxy.Freeze()
			frozen.Store(true)
			<-ctx.Done()
			promoted.Store(true)
			return effect(context.WithoutCancel(ctx), tx, msg)
		},
	})
	m.publishNumbered(0, 1)
	sandbox.WaitFor(t, limit, "the handler runs", func() (bool, error) { return frozen.Load(), nil })
	m.expectStop(r)
	r.log.wait(t, "relay verify --inbox-url")
}
