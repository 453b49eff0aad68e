package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

// postgresSettings returns the server's settings. Its standby inherits them.
func postgresSettings(commits slowness) map[string]string {
	settings := map[string]string{"max_wal_size": "256MB", "max_connections": "250"}
	switch commits {
	case fastCommits:
		return settings
	case slowDisk:
		settings["commit_delay"] = "20000" // microseconds
		settings["commit_siblings"] = "0"
		settings["fsync"] = "on" // commit_delay has no effect without it
	case laggingStandby:
		settings["synchronous_standby_names"] = "walreceiver"
		settings["synchronous_commit"] = "remote_apply"
		settings["recovery_min_apply_delay"] = "20ms"
		settings["wal_retrieve_retry_interval"] = "200ms" // the standby is soon back after a restart
		settings["wal_keep_size"] = "256MB"               // it has no slot
	}
	// PostgreSQL holds a cancel back during a commit. If it then logs the slow statement, it raises the cancel, and so
	// answers a commit that has succeeded with an error.
	settings["log_min_duration_statement"] = "15ms"
	return settings
}

// startDatabase starts PostgreSQL, with the standby and the pooler of the set-up.
func (m *market) startDatabase(ctx context.Context, setup marketSetup) (err error) {
	config := sandbox.PostgresConfig{Settings: postgresSettings(setup.commits)}
	if m.pg, err = sandbox.StartPostgres(ctx, config); err != nil {
		return err
	}
	m.closers = append(m.closers, m.pg.Close)
	if setup.commits == laggingStandby {
		if err := m.startStandby(ctx); err != nil {
			return err
		}
	}
	// The writer does not wait for the standby, so that events keep coming while the services' commits are stalled.
	if m.db, err = m.openPool(ctx, m.databaseURL()+"&synchronous_commit=local&pool_max_conns=10"); err != nil {
		return err
	}
	m.servicesURL = m.databaseURL()
	if setup.pooled {
		return m.startPooler(ctx)
	}
	return nil
}

func (m *market) startStandby(ctx context.Context) error {
	standby, err := m.pg.StartStandby(ctx)
	if err != nil {
		return err
	}
	m.closers = append(m.closers, standby.Close)
	m.standby, err = m.openPool(ctx, standby.URL("postgres"))
	return err
}

func (m *market) startPooler(ctx context.Context) error {
	// By default PgBouncer would refuse its clients for 15 s after each restart of PostgreSQL.
	pooler, err := sandbox.StartPgBouncer(ctx, m.databaseURL(),
		"server_login_retry = 1", "max_client_conn = 500", "default_pool_size = 100")
	if err != nil {
		return fmt.Errorf("start the pooler of this seed: %w", err)
	}
	m.closers = append(m.closers, pooler.Close, pooler.Ended) // in reverse order, so a crash is reported with its log
	m.pooler = pooler
	m.servicesURL = pooler.URL + "&default_query_exec_mode=cache_describe"
	return nil
}

func (m *market) openPool(ctx context.Context, url string) (*pgxpool.Pool, error) {
	pool, err := pgxpool.New(ctx, url)
	if err != nil {
		return nil, err
	}
	m.closers = append(m.closers, func() error {
		pool.Close()
		return nil
	})
	return pool, nil
}

// unlessRestart returns the error of one of chaos's own statements, unless a restart of PostgreSQL explains it: the
// connection has failed, or the server is shutting down or starting. Such an error is only logged.
func (m *market) unlessRestart(err error) error {
	if err == nil {
		return nil
	}
	const shutdownOrStart = "57P" // the first characters of those SQLSTATEs
	if code := sqlState(err); code != "" && !strings.HasPrefix(code, shutdownOrStart) {
		return err
	}
	m.diary.Info("a statement of chaos has not reached the database", "reason", err)
	return nil
}

// sqlState returns the code of an error of PostgreSQL, and "" for any other.
func sqlState(err error) string {
	if answer, ok := errors.AsType[*pgconn.PgError](err); ok {
		return answer.Code
	}
	return ""
}
