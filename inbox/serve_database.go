package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/limits"
)

const (
	connectTimeout   = 3 * time.Second // for each host
	pingTimeout      = 3 * time.Second // for an idle connection, which pgx pings before it hands it out
	extraConnections = 4               // beside those of the handlers: for retries, held events, the history and Prune

	// tablesState finds the tables as Run does, by the search_path.
	tablesState = `SELECT to_regclass('processed_events') IS NOT NULL, bool_and(to_regclass(t) IS NOT NULL) AND (` + probeHistory + `),
			coalesce((SELECT relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass('processed_events')), '')
		FROM unnest('{` + inboxrow.Tables + `}'::text[]) t`
	// Adding a column waits for a dump, and the other replicas would wait behind it.
	tablesPrepare = `SELECT set_config('lock_timeout', '1s', true), set_config('search_path', $1, true)`
)

// openPool returns the pool for DatabaseURL, without waiting for a connection. ConfigurePool can override its defaults.
// The pool calls fail if PostgreSQL has refused every login for a minute.
func (s Service) openPool(ctx context.Context, fail func(error)) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(s.DatabaseURL)
	if err != nil {
		return nil, fmt.Errorf("read DatabaseURL: %w", err)
	}
	s.Config.Name = s.Name
	cfg := s.Config.withDefaults()
	setPoolDefaults(ctx, config, cfg.Concurrency)
	files := newCredentials(config.ConnConfig, cfg.Log)
	if s.ConfigurePool != nil {
		s.ConfigurePool(config)
	}
	abandonBroken(config)

	var opened atomic.Pointer[pgxpool.Pool] // with pool_min_conns, logins begin before NewWithConfig returns
	refusals := newLockout(ctx)
	prepareLogins(config, files, func(refusal error) {
		if pool := opened.Load(); pool != nil && refusals.refused(time.Now(), pool.Stat().AcquireCount()) {
			stopWith(ctx, fail, cfg.Log, fmt.Errorf("PostgreSQL has refused every login for a minute: %w", refusal))
		}
	})
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("configure the pool: %w", err)
	}
	opened.Store(pool)
	return pool, nil
}

// setPoolDefaults gives a pool room for all workers, short timeouts and sessions in UTF-8, and has it connect only to a
// host that accepts writes. The URL can enlarge the pool, and set other timeouts or another kind of host; but
// connect_timeout=0 and target_session_attrs=any count as not set.
func setPoolDefaults(ctx context.Context, config *pgxpool.Config, workers int) {
	config.MaxConns = max(config.MaxConns, int32(workers)+extraConnections)
	config.PingTimeout = cmp.Or(config.PingTimeout, limits.Of(ctx).Connect, pingTimeout)
	conn := config.ConnConfig
	if conn.ConnectTimeout == 0 { // connect_timeout sets both
		conn.ConnectTimeout = cmp.Or(limits.Of(ctx).Connect, connectTimeout)
		conn.DialFunc = (&net.Dialer{Timeout: conn.ConnectTimeout}).DialContext
	}
	if conn.ValidateConnect == nil {
		conn.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	// pgx sends UTF-8 without saying so, and PostgreSQL would expect the database's encoding.
	conn.RuntimeParams["client_encoding"] = cmp.Or(conn.RuntimeParams["client_encoding"], "UTF8")
}

// prepareLogins makes the pool prepare each new connection: it rereads password and CA, has a refused login reported to
// refused, and tries the hosts last that have recently been silent. The spare pool inherits that. The caller's
// BeforeConnect sees the current credentials, and may replace any setting.
func prepareLogins(config *pgxpool.Config, files credentials, refused func(error)) {
	var silent silentHosts
	callers := config.BeforeConnect
	config.BeforeConnect = func(ctx context.Context, conn *pgx.ConnConfig) error {
		files.reread(conn)
		if callers != nil {
			if err := callers(ctx, conn); err != nil {
				return err
			}
		}
		onRefusal(conn, refused)
		silent.watch(conn)
		silent.recent(time.Now()).postpone(ctx, conn)
		return nil
	}
}

// databaseDown tells a database that may come back from one that refuses these credentials or settings.
func databaseDown(err error) bool {
	if code := sqlState(err); code != "" {
		const connection, resources, intervention = "08", "53", "57" // classes
		const lockTimeout = "55P03"
		class := code[:min(2, len(code))]
		transientClass := class == connection || class == resources || class == intervention
		return transientClass || code == readOnlyTransaction || code == lockTimeout
	}
	noPrimary := errors.Is(err, pgconn.ErrReadOnlyConnection) || errors.Is(err, pgconn.ErrStandbyConnection)
	return networkDown(err) || noPrimary || errors.Is(err, pgconn.ErrConnClosed)
}

// networkDown reports whether a server could not be reached, was silent, or has hung up.
func networkDown(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op != "remote error" // a TLS alert
	}
	return errors.As(err, new(*net.DNSError)) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, io.EOF) ||
		errors.Is(err, io.ErrUnexpectedEOF)
}

// ensureTables runs DDL if a table or its newest column is missing. If that fails beside the tables of an earlier
// version, Run decides whether those will do.
func ensureTables(ctx context.Context, db DB, log *slog.Logger) error {
	const patience = time.Minute // for a list of silent hosts
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	hadFirstTable, wereUpToDate, err := createMissingTables(ctx, db)
	if err == nil {
		if !wereUpToDate {
			log.Info("created the inbox's tables")
		}
		return nil
	}
	if errors.As(err, new(*pgconn.ConnectError)) { // its SQLSTATE is about the login, not about the tables
		return err
	}
	const notAllowed, noSchema = "42501", "3F000"
	code := sqlState(err)
	if refusedByServer := code != ""; refusedByServer && hadFirstTable {
		log.Warn("some of the inbox's tables are missing and could not be created: relay outbox ddl --inbox prints them", "reason", err)
		return nil
	}
	if code == notAllowed || code == noSchema {
		return fmt.Errorf("%w: %w", ErrTables, err)
	}
	return err
}

// createMissingTables runs DDL unless the tables are up to date. It returns what it has found before, also if DDL
// fails. The first table is processed_events.
func createMissingTables(ctx context.Context, db DB) (hadFirstTable, wereUpToDate bool, err error) {
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var schema string
		row := tx.QueryRow(ctx, tablesState, unprepared)
		if err := row.Scan(&hadFirstTable, &wereUpToDate, &schema); err != nil || wereUpToDate {
			return err
		}
		// DDL must run in the schema of the tables that exist. In an earlier schema of the search_path it would create
		// an empty processed_events, which would hide the real one.
		if hadFirstTable {
			if _, err := tx.Exec(ctx, tablesPrepare, unprepared, schema); err != nil {
				return err
			}
		}
		_, err := tx.Exec(ctx, DDL())
		return err
	})
	return hadFirstTable, wereUpToDate, err
}
