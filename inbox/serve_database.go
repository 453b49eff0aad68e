package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

const (
	// tablesState finds the tables as Run does, by the search_path.
	tablesState = `SELECT to_regclass('processed_events') IS NOT NULL, bool_and(to_regclass(t) IS NOT NULL) AND (` + probeHistory + `),
			coalesce((SELECT relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass('processed_events')), '')
		FROM unnest('{` + inboxrow.Tables + `}'::text[]) t`
	// Adding a column waits for a dump, and the other replicas would wait behind it.
	tablesPrepare = `SELECT set_config('lock_timeout', '1s', true), set_config('search_path', $1, true)`
)

// openPool returns the pool for DatabaseURL, without waiting for a connection. The pool calls fail if PostgreSQL has
// refused every login for a minute.
func (s Service) openPool(ctx context.Context, fail func(error)) (*pgxpool.Pool, error) {
	config, err := inboxdb.ParseURL(s.DatabaseURL)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", configError("read DatabaseURL"), err)
	}
	s.Config.Name = s.Name
	cfg := s.Config.withDefaults()
	lockedOut := func(err error) { stopWith(ctx, fail, cfg.Log, err) }
	pool, err := inboxdb.OpenPool(ctx, config, cfg.Concurrency, s.ConfigurePool, cfg.Log, lockedOut)
	if errors.As(err, new(inboxdb.MisreadError)) {
		return nil, fmt.Errorf("%w: %w", configError("read DatabaseURL"), err)
	}
	return pool, err
}

// ensureTables runs DDL if a table or its newest column is missing. If that fails beside the tables of an earlier
// version, Run decides whether those will do. It first refuses a processed_events that is unfit for the service called
// name. It reports whether it has created that table.
func ensureTables(ctx context.Context, db DB, name string, log *slog.Logger) (createdFirstTable bool, err error) {
	const patience = time.Minute // for a list of silent hosts
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if _, err := checkTable(ctx, tx, name); err != nil {
			return err
		}
		return warnIfAdopted(ctx, tx, log)
	})
	if err != nil {
		return false, err
	}
	hadFirstTable, wereUpToDate, err := createMissingTables(ctx, db)
	if err == nil {
		if !wereUpToDate {
			log.Info("created the inbox's tables")
		}
		return !hadFirstTable, nil
	}
	if inboxdb.LoginFailed(err) { // its SQLSTATE is about the login, not about the tables
		return false, err
	}
	const noSchema = "3F000"
	code := inboxdb.SQLState(err)
	if refusedByServer := code != ""; refusedByServer && hadFirstTable {
		log.Warn("some of the inbox's tables are missing and could not be created: relay outbox ddl --inbox prints them", "reason", err)
		return false, nil
	}
	if code == notAllowed || code == noSchema {
		return false, tablesError(err)
	}
	return false, err
}

// createMissingTables runs DDL unless the tables are up to date. It returns what it has found before, also if DDL
// fails. The first table is processed_events.
func createMissingTables(ctx context.Context, db DB) (hadFirstTable, wereUpToDate bool, err error) {
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var schema string
		row := tx.QueryRow(ctx, tablesState, inboxdb.Unprepared)
		if err := row.Scan(&hadFirstTable, &wereUpToDate, &schema); err != nil || wereUpToDate {
			return err
		}
		// DDL must run in the schema of the tables that exist. In an earlier schema of the search_path it would create
		// an empty processed_events, which would hide the real one.
		if hadFirstTable {
			if _, err := tx.Exec(ctx, tablesPrepare, inboxdb.Unprepared, schema); err != nil {
				return err
			}
		}
		_, err := tx.Exec(ctx, DDL())
		return err
	})
	return hadFirstTable, wereUpToDate, err
}
