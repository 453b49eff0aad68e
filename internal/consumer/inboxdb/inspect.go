package inboxdb

import (
	"context"
	"crypto/rand"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Unprepared is the mode of the statements that run before LosesStatements has found that prepared ones work. The
// simple protocol would do, too, but pgx refuses it in a session with standard_conforming_strings = off.
const Unprepared = pgx.QueryExecModeExec

// Inspect fails if a session is unfit, or if probes fails in a transaction that is then rolled back. Otherwise it
// records which server it is, the session's settings, and whether a pooler is in front of it. It must have succeeded
// before any handler runs.
func (d *Database) Inspect(ctx context.Context, probes func(pgx.Tx) error) error {
	tx, err := d.db.Begin(ctx)
	if err != nil {
		return &LostError{Err: err}
	}
	err = d.inspectIn(ctx, tx, probes)
	closeIfReadOnly(ctx, tx, err)
	_ = tx.Rollback(ctx) // nothing has changed
	return err
}

func (d *Database) inspectIn(ctx context.Context, tx pgx.Tx, probes func(pgx.Tx) error) error {
	if err := checkSession(tx.Conn()); err != nil {
		return err
	}
	if err := probes(tx); err != nil {
		return err
	}
	var backend uint32
	var asynchronous bool
	row := tx.QueryRow(ctx, `SELECT pg_backend_pid(), `+serverStart+`, `+settingsColumns+`, `+commitsAsynchronously, Unprepared)
	err := row.Scan(&backend, IntoTime(&d.firstServer), &d.settings.searchPath, &d.settings.role, &asynchronous)
	if err != nil {
		return err
	}
	d.noteCommitMode(asynchronous)
	d.pooled = backend != tx.Conn().PgConn().PID() // a pooler makes up the id that it tells its clients
	// Only a connection knows the mode: the configuration of a pool from pgxpool.New2 has none.
	d.prepares = tx.Conn().Config().DefaultQueryExecMode == pgx.QueryExecModeCacheStatement
	return nil
}

// LosesStatements reports whether the pool relies on prepared statements, and a pooler does not keep them for each
// client. To find out, it prepares a statement of the same name on two connections, which fails only if they share a
// session.
func (d *Database) LosesStatements(ctx context.Context) (bool, error) {
	pool, ok := d.db.(*pgxpool.Pool)
	if !ok || !d.pooled || !d.prepares {
		return false, nil
	}
	name := "inbox_probe_" + rand.Text()
	for _, db := range []DB{pool, d.spare} {
		conn, err := db.(*pgxpool.Pool).Acquire(ctx) //nolint:forcetypeassert // the spare of a pool is a pool
		if err != nil {
			return false, &LostError{Err: err}
		}
		defer conn.Release() // both connections are needed at once
		_, err = conn.Conn().PgConn().Prepare(ctx, name, "SELECT", nil)
		if d.PoolerFault(err) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
		defer conn.Conn().PgConn().Deallocate(ctx, name) //nolint:errcheck // a statement that stays does no harm
	}
	return false, nil
}

// PoolerFault reports whether an error means that a prepared statement was left in another session than the present
// one.
func (d *Database) PoolerFault(err error) bool {
	const duplicateStatement, unknownStatement = "42P05", "26000"
	code := SQLState(err)
	return d.pooled && (code == duplicateStatement || code == unknownStatement)
}
