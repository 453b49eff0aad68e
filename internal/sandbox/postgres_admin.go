package sandbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// adminLimit bounds the wait until an administrative command has taken effect.
const adminLimit = 10 * time.Second

// admin connects to the database postgres as the superuser and calls f.
func (p *Postgres) admin(ctx context.Context, f func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, p.URL("postgres"))
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx)) //nolint:errcheck // the result of f counts
	return f(conn)
}

// reusedAdmin is like admin, but a shared server keeps the connection for the next call, because a new backend costs as
// much as a new database. A test's own server keeps none: its test may count the sessions, or wait for their end.
func (p *Postgres) reusedAdmin(ctx context.Context, f func(*pgx.Conn) error) error {
	conn, err := p.idleOrNew(ctx)
	if err != nil {
		return err
	}
	err = f(conn)
	select {
	case p.idle <- conn:
	default:
		_ = conn.Close(context.WithoutCancel(ctx)) // the result of f counts
	}
	return err
}

// idleOrNew returns a kept connection that still works, or else a new one.
func (p *Postgres) idleOrNew(ctx context.Context) (*pgx.Conn, error) {
	select {
	case conn := <-p.idle:
		if conn.Ping(ctx) == nil {
			return conn, nil
		}
		_ = conn.Close(ctx)
	default:
	}
	return pgx.Connect(ctx, p.URL("postgres"))
}

// closeIdle closes the kept connections.
func (p *Postgres) closeIdle(ctx context.Context) {
	for {
		select {
		case conn := <-p.idle:
			_ = conn.Close(ctx)
		default:
			return
		}
	}
}

// CreateDatabase creates an empty database.
func (p *Postgres) CreateDatabase(ctx context.Context, name string) error {
	command := "CREATE DATABASE " + pgx.Identifier{name}.Sanitize()
	if p.Major() >= 15 { // the default writes the template into the WAL, which every walsender then reads
		command += " STRATEGY file_copy"
	}
	err := p.reusedAdmin(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, command)
		return err
	})
	if err != nil {
		return fmt.Errorf("create database %q: %w", name, err)
	}
	return nil
}

// DropDatabase removes a database with its connections and replication slots. A missing database is no error.
func (p *Postgres) DropDatabase(ctx context.Context, name string) error {
	err := p.reusedAdmin(ctx, func(conn *pgx.Conn) error {
		id := pgx.Identifier{name}.Sanitize()
		_, err := conn.Exec(ctx, "ALTER DATABASE "+id+" WITH ALLOW_CONNECTIONS false")
		if hasCode(err, "3D000") {
			return nil
		}
		if err != nil {
			return err
		}
		// FORCE ends sessions, but PostgreSQL first checks for active slots and refuses the command.
		// It drops inactive slots itself.
		return poll(ctx, adminLimit, func() (bool, error) {
			_, err := conn.Exec(ctx, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = $1", name)
			if err != nil {
				return true, err
			}
			_, err = conn.Exec(ctx, "DROP DATABASE IF EXISTS "+id+" WITH (FORCE)")
			return !hasCode(err, "55006"), err
		})
	})
	if err != nil {
		return fmt.Errorf("drop database %q: %w", name, err)
	}
	return nil
}

// Set changes a setting of the whole server with ALTER SYSTEM, and waits until it applies to new connections. An empty
// value restores the value from the server's start. A setting that needs a restart changes at the next Start.
//
// A value is one string: a setting that is a list of names can only get one name.
func (p *Postgres) Set(ctx context.Context, name, value string) error {
	command := "ALTER SYSTEM SET " + pgx.Identifier{name}.Sanitize() + " = " + literal(value)
	if value == "" {
		command = "ALTER SYSTEM RESET " + pgx.Identifier{name}.Sanitize()
	}
	var before time.Time
	err := p.admin(ctx, func(conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, command); err != nil {
			return err
		}
		return conn.QueryRow(ctx, "SELECT pg_conf_load_time() FROM pg_reload_conf()").Scan(&before)
	})
	if err == nil {
		err = poll(ctx, adminLimit, func() (bool, error) {
			var now time.Time
			err := p.admin(ctx, func(conn *pgx.Conn) error {
				return conn.QueryRow(ctx, "SELECT pg_conf_load_time()").Scan(&now)
			})
			return err != nil || now.After(before), err
		})
	}
	if err != nil {
		return fmt.Errorf("set %s: %w", name, err)
	}
	return nil
}

func hasCode(err error, code string) bool {
	var pg *pgconn.PgError
	return errors.As(err, &pg) && pg.Code == code
}
