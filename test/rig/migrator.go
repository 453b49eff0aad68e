package rig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
)

// GivingWay is a part of the line that relay logs when it releases its lock for a migration.
const GivingWay = "giving way"

const (
	briefOutage = 500 * time.Millisecond // too short for relay to give way
	// migrationLimit is generous, since relay gives way within 5 s. Exact waits are measured by the tests in package test.
	migrationLimit = 15 * time.Second
)

// holdersSQL finds the sessions of a role that have locked the outbox and wait for their client.
const holdersSQL = `SELECT EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid)
	WHERE relation = 'outbox'::regclass AND granted AND usename = $1 AND state = 'idle in transaction')`

// Migration says when a migration arrives, counted in relay's messages to NATS while relay has locked the outbox.
type Migration struct {
	InSend bool // only the events of a repair count; otherwise requests to JetStream do, too
	After  int  // so many of those messages pass first
	Forced bool // NATS stays silent until the migration has ended, so relay must give way; otherwise only briefly
	// BeforeSend counts only the requests on a connection that relay has opened under its lock. Without a leader that is
	// the publisher of a repair, which has then made its plan, and read no event for sending.
	BeforeSend bool
	Unlocked   bool // relay need not hold its lock

	Rewrites  bool   // the new column has a volatile default, so every row is written anew
	Statement string // in place of the new column
}

// DrawUnlockedMigration draws a migration for verify, which asks NATS before and after it has locked the outbox.
func DrawUnlockedMigration(random *rand.Rand) Migration {
	const requests = 8 // about so many precede verify's last read of rows
	return Migration{Unlocked: true, After: random.IntN(requests), Forced: true}
}

// statement returns the SQL of the migration with a number.
func (m Migration) statement(number int) string {
	switch {
	case m.Statement != "":
		return m.Statement
	case m.Rewrites:
		return fmt.Sprintf("ALTER TABLE outbox ADD COLUMN migrated_%d float8 DEFAULT random()", number)
	}
	return fmt.Sprintf("ALTER TABLE outbox ADD COLUMN migrated_%d text", number)
}

// DrawMigration draws a migration for work that sends events, or for work that only compares.
func DrawMigration(random *rand.Rand, sends bool) Migration {
	return Migration{InSend: random.IntN(2) == 0 && sends, After: random.IntN(2), Forced: random.IntN(4) > 0}
}

// counts reports whether a message brings the migration nearer.
func (m Migration) counts(msg sandbox.NATSMessage) bool {
	if !msg.ToServer {
		return false
	}
	repaired := bytes.Contains(msg.Body, []byte("Relay-Repaired:"))
	return repaired || !m.InSend && strings.HasPrefix(msg.Subject, "$JS.API.")
}

// Migrations counts the migrations that have ended.
type Migrations struct {
	All      int
	Rewrites int
	Forced   int // NATS was silent meanwhile, so relay had to release any lock
	InSend   int // of the forced ones, those that met a repair's event in flight
}

// Migrator alters the table outbox without a lock_timeout, while a comparison of relay has locked it. A small table is
// compared within milliseconds, so the migrator stands between relay and NATS, and silences NATS at that moment.
//
// It is safe for concurrent use.
type Migrator struct {
	proxy   *sandbox.Proxy
	role    string // relay's
	running sync.WaitGroup

	mu       sync.Mutex
	database string     // a superuser's URL
	conn     *pgx.Conn  // to that database, for finding relay's lock; nil until it is needed
	next     *Migration // nil: none is planned
	opened   int        // the last connection that relay has opened under its lock, if next is BeforeSend
	begun    int
	rewrote  bool // one of those that have begun rewrites the table
	ended    Migrations
	err      error
}

// StartMigrator starts a migrator in front of a NATS server at host:port. Its migrations end with ctx.
func StartMigrator(ctx context.Context, natsAddr, role string) (*Migrator, error) {
	proxy, err := sandbox.StartProxy(ctx, natsAddr)
	if err != nil {
		return nil, err
	}
	m := &Migrator{proxy: proxy, role: role}
	proxy.OnNATS(func(msg sandbox.NATSMessage) sandbox.Action {
		m.intercept(ctx, msg) // no message passes in either direction until it returns
		return sandbox.Forward
	})
	return m, nil
}

// NATSURL returns the address that relay must use.
func (m *Migrator) NATSURL() string { return "nats://" + m.proxy.Addr() }

// Plan replaces the migration that has yet to arrive. database is a superuser's URL of the primary.
func (m *Migrator) Plan(database string, next Migration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hangUp()
	m.database = database
	m.next = &next
	m.opened = 0
}

// Settle drops the migration that has yet to arrive, and waits for a running one. It returns the counts and the errors
// so far.
func (m *Migrator) Settle() (Migrations, error) {
	m.mu.Lock()
	m.hangUp()
	m.next = nil
	m.mu.Unlock()

	m.running.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ended, m.err
}

// Close waits for a running migration, and closes the proxy.
func (m *Migrator) Close() error {
	_, _ = m.Settle() // the caller has had its results, or has failed already
	return m.proxy.Close()
}

// RewriteHasBegun reports whether a migration has rewritten the table, or is doing so.
func (m *Migrator) RewriteHasBegun() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rewrote
}

func (m *Migrator) hangUp() {
	if m.conn != nil {
		_ = m.conn.PgConn().Conn().Close() // without a farewell, since its server may be gone
		m.conn = nil
	}
}

// intercept begins the planned migration if it is due, and then keeps NATS silent.
func (m *Migrator) intercept(ctx context.Context, msg sandbox.NATSMessage) {
	ended, forced := m.beginIfDue(ctx, msg)
	if ended == nil {
		return
	}
	if forced {
		<-ended
		return
	}
	select {
	case <-ended:
	case <-time.After(briefOutage):
	}
}

// beginIfDue returns a channel that is closed at the end of the migration, or nil if none has begun.
func (m *Migrator) beginIfDue(ctx context.Context, msg sandbox.NATSMessage) (ended chan struct{}, forced bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.next == nil || !m.comesNearer(ctx, msg) {
		return nil, false
	}
	if m.next.After > 0 {
		m.next.After--
		return nil, false
	}
	plan, database := *m.next, m.database
	m.next = nil
	m.begun++
	m.rewrote = m.rewrote || plan.Rewrites
	statement := plan.statement(m.begun)
	ended = make(chan struct{})
	m.running.Go(func() {
		defer close(ended)
		m.record(plan, migrate(ctx, database, statement))
	})
	return ended, plan.Forced
}

// comesNearer reports whether a message counts towards the planned migration.
func (m *Migrator) comesNearer(ctx context.Context, msg sandbox.NATSMessage) bool {
	if !m.next.BeforeSend {
		return m.next.counts(msg) && (m.next.Unlocked || m.relayHasLocked(ctx))
	}
	if msg.Op == "CONNECT" && m.relayHasLocked(ctx) {
		m.opened = msg.Connection
	}
	return msg.Connection == m.opened && m.next.counts(msg)
}

// relayHasLocked reports false while the server is unavailable, as during a promotion.
func (m *Migrator) relayHasLocked(ctx context.Context) (locked bool) {
	ctx, cancel := context.WithTimeout(ctx, sandbox.Stretch(time.Second))
	defer cancel()
	if m.conn == nil {
		conn, err := pgx.Connect(ctx, m.database)
		if err != nil {
			return false
		}
		m.conn = conn
	}
	if err := m.conn.QueryRow(ctx, holdersSQL, m.role).Scan(&locked); err != nil {
		m.hangUp()
	}
	return locked
}

func (m *Migrator) record(plan Migration, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err != nil {
		m.err = errors.Join(m.err, err)
		return
	}
	m.ended.All++
	if plan.Rewrites {
		m.ended.Rewrites++
	}
	if plan.Forced {
		m.ended.Forced++
	}
	if plan.Forced && plan.InSend {
		m.ended.InSend++
	}
}

// migrate runs a statement. Its timeout only ends a test that has failed.
func migrate(ctx context.Context, database, statement string) error {
	conn, err := pgx.Connect(ctx, database)
	if err != nil {
		return fmt.Errorf("connect for a migration: %w", err)
	}
	defer conn.Close(ctx) //nolint:errcheck // the statement has ended
	limit := sandbox.Stretch(migrationLimit)
	_, err = conn.Exec(ctx, fmt.Sprintf("SET statement_timeout = %d; %s", limit.Milliseconds(), statement))
	if refusal, is := errors.AsType[*pgconn.PgError](err); is && refusal.Code == "57014" { // query_canceled
		return fmt.Errorf("a migration, and so every insert, has waited for %s", limit.Round(time.Second))
	}
	if err != nil {
		return fmt.Errorf("%s: %w", statement, err)
	}
	return nil
}
