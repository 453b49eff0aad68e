package inbox

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	connectTimeout   = 3 * time.Second // for each host
	extraConnections = 4               // beside those of the handlers: for retries, held events, the history and Prune

	// tablesState finds the tables as Run does, by the search_path.
	tablesState = `SELECT to_regclass('processed_events') IS NOT NULL, bool_and(to_regclass(t) IS NOT NULL) AND (` + probeHistory + `),
			coalesce((SELECT relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass('processed_events')), '')
		FROM unnest('{processed_events,inbox_sequences,inbox_dead,inbox_held,inbox_discarded,inbox_expired,inbox_consumers,inbox_horizons,inbox_replicas}'::text[]) t`
	// Adding a column waits for a dump, and the other replicas would wait behind it.
	tablesPrepare = `SELECT set_config('lock_timeout', '1s', true), set_config('search_path', $1, true)`
)

// openPool returns a pool that has not connected yet. What the URL sets takes precedence, unless the pool would be too small.
func (s Service) openPool(ctx context.Context) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig(s.DatabaseURL)
	if err != nil {
		return nil, fmt.Errorf("read DatabaseURL: %w", err)
	}
	config.MaxConns = max(config.MaxConns, int32(s.Config.withDefaults().Concurrency)+extraConnections)
	conn := config.ConnConfig
	if conn.ConnectTimeout == 0 {
		// The dialler has the limit, too: pgx keeps the place of a broken connection until it has sent a cancel request.
		conn.ConnectTimeout, conn.DialFunc = connectTimeout, (&net.Dialer{Timeout: connectTimeout}).DialContext
	}
	if conn.ValidateConnect == nil {
		conn.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	if s.ConfigurePool != nil {
		s.ConfigurePool(config)
	}
	abandonBroken(config)
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("configure the pool: %w", err)
	}
	return pool, nil
}

// databaseDown tells a database that may come back from one that refuses these credentials or settings.
func databaseDown(err error) bool {
	if code := sqlState(err); code != "" {
		const connection, resources, intervention = "08", "53", "57" // classes
		const lockTimeout = "55P03"
		class := code[:min(2, len(code))]
		return class == connection || class == resources || class == intervention || code == readOnlyTransaction || code == lockTimeout
	}
	return networkDown(err) || errors.Is(err, pgconn.ErrReadOnlyConnection) || errors.Is(err, pgconn.ErrStandbyConnection) ||
		errors.Is(err, pgconn.ErrConnClosed)
}

// networkDown reports whether a server could not be reached, was silent, or has hung up.
func networkDown(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op != "remote error" // a TLS alert
	}
	return errors.As(err, new(*net.DNSError)) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, io.EOF) ||
		errors.Is(err, io.ErrUnexpectedEOF)
}

// ensureTables runs DDL if a table or its newest column is missing. If that fails beside the tables of an earlier version, Run
// decides whether those will do.
func ensureTables(ctx context.Context, db DB, log *slog.Logger) error {
	const patience = time.Minute // for a list of silent hosts
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var some, all bool
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var schema string
		if err := tx.QueryRow(ctx, tablesState, pgx.QueryExecModeSimpleProtocol).Scan(&some, &all, &schema); err != nil || all {
			return err
		}
		if some { // in a schema before theirs, a new and empty processed_events would hide the real one
			if _, err := tx.Exec(ctx, tablesPrepare, pgx.QueryExecModeSimpleProtocol, schema); err != nil {
				return err
			}
		}
		_, err := tx.Exec(ctx, DDL())
		return err
	})
	const notAllowed, noSchema = "42501", "3F000"
	switch code := sqlState(err); {
	case err == nil && !all:
		log.Info("created the inbox's tables")
	case errors.As(err, new(*pgconn.ConnectError)):
	case code != "" && some:
		log.Warn("some of the inbox's tables are missing and could not be created: relay outbox ddl --inbox prints them", "reason", err)
		return nil
	case code == notAllowed, code == noSchema:
		return fmt.Errorf("%w: %w", ErrTables, err)
	}
	return err
}
