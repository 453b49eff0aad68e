package inbox

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// questionTimeout bounds a transaction that runs no handler and waits for no claim.
const questionTimeout = 5 * time.Second

// unprepared is the mode of the statements that run before checkPooler has found that prepared ones work. The
// simple protocol would do, too, but pgx refuses it in a session with standard_conforming_strings = off.
const unprepared = pgx.QueryExecModeExec

// The probes change nothing, and fail where a runner's own statements would.
const (
	probe = `INSERT INTO processed_events (consumer, event_id) SELECT '', '' WHERE false ON CONFLICT DO NOTHING;
		INSERT INTO inbox_dead (consumer, event_id) SELECT '', '' WHERE false;
		DELETE FROM inbox_dead WHERE consumer IN (SELECT consumer FROM processed_events WHERE false);
		INSERT INTO inbox_sequences AS s (consumer, aggregate_id) SELECT '', '' WHERE false
			ON CONFLICT (consumer, aggregate_id) DO UPDATE SET sequence = s.sequence, previous = s.previous`

	// probeExtension tells whether this role can use the tables that follow the first three. It queries the system
	// catalog, so that the tables of an earlier version cause no error in the server's log.
	probeExtension = `SELECT bool_and(has_table_privilege(to_regclass(t), p) IS TRUE)
			AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'processed_events'::regclass AND attname = 'fingerprint')
		FROM unnest('{inbox_held,inbox_expired,inbox_consumers,inbox_horizons,inbox_replicas}'::text[]) t,
			unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) p`
	probeHistory = `SELECT EXISTS (SELECT FROM pg_attribute WHERE attrelid = to_regclass('inbox_consumers') AND attname = 'history')`
)

// openSpare sets s.spare to a pool of one connection with the settings of DB, which is free even if the workers have
// taken all of DB's. If DB is no pgx pool, it is its own spare. openSpare also warns of settings of DB that can stall
// the consumer.
func (s *service) openSpare(ctx context.Context) (closeSpare func(), err error) {
	pool, ok := s.DB.(*pgxpool.Pool)
	if !ok {
		s.spare = s.DB
		return func() {}, nil
	}
	config := pool.Config()
	if int(config.MaxConns) <= s.Concurrency {
		s.Log.Warn("the pool has no more connections than Concurrency, so a handler that takes one itself can wait for ever: raise pool_max_conns",
			"max_conns", config.MaxConns, "concurrency", s.Concurrency)
	}
	if conn := config.ConnConfig; conn.ConnectTimeout == 0 && severalHosts(conn) {
		s.Log.Warn("the pool has several hosts and no connect_timeout, so a host that has vanished blocks each new connection for minutes: " +
			"add connect_timeout=3 to the URL")
	}
	config.MaxConns = 1
	config.MinConns = 0
	config.MinIdleConns = 0
	config.MaxConnIdleTime = time.Minute
	abandonBroken(config)
	spare, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("copy the pool's configuration: %w", err)
	}
	s.spare = spare
	return spare.Close, nil
}

// abandonBroken makes a pool close the socket of a broken connection within connectTimeout. Otherwise pgx waits 15 s
// for a vanished server to hang up, and the connection keeps its place in the pool for so long.
//
// That time is for pgx's cancel request, which PgBouncer passes on only while its client is connected. Without the
// request, an interrupted statement would run on, and keep its locks.
func abandonBroken(config *pgxpool.Config) {
	callers := config.BeforeClose
	config.BeforeClose = func(conn *pgx.Conn) {
		if callers != nil {
			callers(conn)
		}
		if conn.IsClosed() {
			wait(conn.PgConn().CleanupDone(), connectTimeout)
			_ = socketBelow(conn).Close()
		}
	}
}

// severalHosts ignores the fallbacks that sslmode adds for the same host.
func severalHosts(c *pgx.ConnConfig) bool {
	return slices.ContainsFunc(c.Fallbacks, func(f *pgconn.FallbackConfig) bool {
		return f.Host != c.Host || f.Port != c.Port
	})
}

// checkDatabase refuses a database in which every event would fail, and be dead after some attempts. It waits for one
// that does not answer, until ctx ends.
func (s *service) checkDatabase(ctx context.Context) error {
	const accessRuleViolation = "42" // SQLSTATE class, which includes a missing table and a missing privilege
	pauses := newPauses(serverFirstPause, databaseMaxPause)
	for {
		err := s.inspect(ctx)
		switch {
		case err == nil, errors.Is(err, ErrTables), errors.Is(err, ErrPooler), errors.Is(err, errUnfitSession):
			return err
		case ctx.Err() != nil:
			return nil
		case strings.HasPrefix(sqlState(err), accessRuleViolation) && !errors.As(err, new(*lostError)):
			return fmt.Errorf("%w: %w", ErrTables, err)
		}
		pause := pauses.NextBackOff()
		s.repeats.of(s.Log, "").Warn("the database is unreachable, trying again", "reason", err, "pause", pause)
		if !wait(ctx.Done(), pause) {
			return nil
		}
	}
}

// inspect is one attempt of checkDatabase. It records in s which tables the database has and whether a pooler is in
// front of it, and refuses a database that lacks what the configuration needs. If the database has all tables
// (extended), it then registers the JetStream consumers there. It prepares no statement before it knows that they work.
func (s *service) inspect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, questionTimeout)
	defer cancel()
	tx, err := s.DB.Begin(ctx)
	if err != nil {
		return &lostError{error: err}
	}
	backend, err := s.runProbes(ctx, tx)
	closeIfReadOnly(ctx, tx, err)
	s.keepsHistory = s.keepsHistory && s.extended
	s.pooled = backend != tx.Conn().PgConn().PID() // a pooler makes up the id that it tells its clients
	_ = tx.Rollback(ctx)                           // nothing has changed
	switch {
	case err != nil:
		return err
	case !s.extended && (s.Hold || len(s.Partitions) > 0):
		return fmt.Errorf("with Hold or Partitions, inbox_held and the tables after it are needed: %w", ErrTables)
	}
	if err := s.checkPooler(ctx); err != nil {
		return err
	}
	if !s.extended {
		return nil
	}
	return s.register(ctx)
}

// runProbes fails if the session is unfit, or this role cannot write to the first three tables. Otherwise it records in
// s what else the database has, which server it is, and the session's settings. It returns the process id of the
// transaction's backend.
func (s *service) runProbes(ctx context.Context, tx pgx.Tx) (backend uint32, err error) {
	if err := checkSession(tx.Conn()); err != nil {
		return 0, err
	}
	if _, err := tx.Exec(ctx, probe); err != nil {
		return 0, err
	}
	const query = `SELECT pg_backend_pid(), (` + probeExtension + `), (` + probeHistory + `), ` + serverStart + `, ` +
		settingsColumns
	row := tx.QueryRow(ctx, query, unprepared)
	err = row.Scan(&backend, &s.extended, &s.keepsHistory, intoTime(&s.firstServer), &s.settings.searchPath, &s.settings.role)
	return backend, err
}

const poolerText = "the connection pooler does not keep prepared statements: " +
	"add default_query_exec_mode=cache_describe to the database URL, or set max_prepared_statements in PgBouncer 1.21 or later"

// checkPooler returns ErrPooler if the pool relies on prepared statements, and a pooler does not keep them for each
// client. To find out, it prepares a statement of the same name on two connections, which fails only if they share a
// session.
func (s *service) checkPooler(ctx context.Context) error {
	pool, ok := s.DB.(*pgxpool.Pool)
	if !ok || !s.pooled || pool.Config().ConnConfig.DefaultQueryExecMode != pgx.QueryExecModeCacheStatement {
		return nil
	}
	name := "inbox_probe_" + rand.Text()
	for _, db := range []DB{pool, s.spare} {
		conn, err := db.(*pgxpool.Pool).Acquire(ctx) //nolint:forcetypeassert // the spare of a pool is a pool
		if err != nil {
			return &lostError{error: err}
		}
		defer conn.Release() // both connections are needed at once
		_, err = conn.Conn().PgConn().Prepare(ctx, name, "SELECT", nil)
		if s.poolerFault(err) {
			return ErrPooler
		}
		if err != nil {
			return err
		}
		defer conn.Conn().PgConn().Deallocate(ctx, name) //nolint:errcheck // a statement that stays does no harm
	}
	return nil
}

// poolerFault reports whether an error means that a prepared statement was left in another session than the present
// one.
func (s *service) poolerFault(err error) bool {
	const duplicateStatement, unknownStatement = "42P05", "26000"
	code := sqlState(err)
	return s.pooled && (code == duplicateStatement || code == unknownStatement)
}

// awaitDatabase waits until the database accepts writes, after an attempt that began at since has lost its connection
// or failed in its commit. Only one worker polls at a time. It reports whether the database was unreachable or replaced
// during the attempt. If it was not, the event is the cause: by a deadline of its handler, or by what it does to the
// server.
func (r *runner) awaitDatabase(ctx context.Context, lost *lostError, since time.Time) (unreachable bool) {
	if lost.answered { // a question would need another connection, and the lack of one would look like an outage
		return false
	}
	r.outage.Lock()
	defer r.outage.Unlock()
	pauses := newPauses(serverFirstPause, databaseMaxPause)
	reason := error(lost)
	db := r.DB
	if lost.begun { // the answer decides whether the attempt counts, and a busy pool must not look like an outage
		db = r.spare
	}
	for {
		server, err := askPrimary(ctx, r.restored(db))
		if err == nil {
			otherServer := !server.Equal(lost.server)
			outageSeen := r.lastOutage.After(since) // by this worker or another one
			// Before the transaction had begun, the event cannot have broken the connection.
			return !lost.begun || otherServer || outageSeen
		}
		if errors.Is(err, errReadOnly) { // so are the other sessions, probably, and each would cost a pause
			r.resetPool()
		}
		r.lastOutage = time.Now()
		pause := pauses.NextBackOff()
		r.repeatedLog().Warn("the database is unreachable, trying again", "reason", reason, "pause", pause)
		reason = err
		db = r.DB // the attempt no longer counts, and the pool may work while the spare cannot log in
		if !wait(r.ending, pause) {
			return true
		}
	}
}
