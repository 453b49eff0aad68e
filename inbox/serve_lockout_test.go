package inbox

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/sandbox"
)

// The replica with the old password has the pin. Two consumers whose logins are refused before its own must outlast it.
func TestRefusedLoginsEndServe(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pg := sandbox.PG(t)
	// An idle consumer shows that its older sessions work only by its look for retries, so the limit spans several.
	// TestLockout of inboxdb checks the minute of production.
	const lockedOutAfter = 3 * retryEvery
	withRole := func() (m *consumerWorld, role string) {
		m = openConsumerWorld(t, quick)
		m.limits.LockedOut = lockedOutAfter
		return m, m.newRole(pg)
	}
	// A cut of the proxy also ends a login that has read the old password, and is not in pg_stat_activity yet.
	throughProxy := func(m *consumerWorld, role string) string {
		return strings.Replace(m.asUser(role, "old"), pg.Addr(), m.pgProxy.Addr(), 1)
	}

	waiting, role := withRole()
	pool, err := pgxpool.New(t.Context(), throughProxy(waiting, role))
	waiting.must(err)
	t.Cleanup(pool.Close)
	callers := waiting.serve(Service{Config: Config{DB: pool}})
	waiting.publishNumbered(0, 1)
	waiting.expect(1, 1)
	waiting.must(pg.SetPassword(t.Context(), role, "new"))
	waiting.pgProxy.Cut()
	waiting.publishNumbered(1, 1)
	callers.log.wait(t, "28P01")
	waitingRole := role

	// This one loses only its spare connection.
	working, role := withRole()
	var spare atomic.Uint32
	working.serve(Service{DatabaseURL: working.asUser(role, "old"), ConfigurePool: func(c *pgxpool.Config) {
		c.ConnConfig.Tracer = spareTracer{&spare}
	}})
	sandbox.WaitFor(t, limit, "the spare connection is used", func() (bool, error) { return spare.Load() != 0, nil })
	working.must(pg.SetPassword(t.Context(), role, "new"))
	working.exec(`SELECT pg_terminate_backend($1)`, spare.Load())

	m, role := withRole()
	ended := make(chan error, 1)
	go func() {
		ended <- Serve(m.consumerContext(), m.service(Service{DatabaseURL: throughProxy(m, role), Config: Config{Log: sandbox.Logger(t)}}))
	}()
	m.publishNumbered(0, 1)
	m.expect(1, 1)
	m.must(pg.SetPassword(t.Context(), role, "new"))
	refused := time.Now()
	m.pgProxy.Cut()
	m.publishNumbered(1, 1)
	m.serve(Service{DatabaseURL: m.asUser(role, "new"), Config: Config{Observe: noFailure(t)}})
	select {
	case err := <-ended:
		took := time.Since(refused)
		if inboxdb.SQLState(err) != "28P01" || !strings.Contains(err.Error(), "for a minute") || took < lockedOutAfter {
			t.Errorf("after %s Serve returns %v", took, err)
		}
	case <-time.After(lockedOutAfter + sandbox.Stretch(limit/2)):
		t.Fatal("Serve goes on")
	}
	m.expect(2, 1)

	working.publishNumbered(0, 1)
	working.expect(1, 1)
	waiting.must(pg.SetPassword(t.Context(), waitingRole, "old"))
	waiting.expect(2, 1)
}

// spareTracer finds the backend of the pool that has a single connection.
type spareTracer struct{ backend *atomic.Uint32 }

func (s spareTracer) TraceRelease(pool *pgxpool.Pool, data pgxpool.TraceReleaseData) {
	if pool.Stat().MaxConns() == 1 {
		s.backend.Store(data.Conn.PgConn().PID())
	}
}

func (spareTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (spareTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
