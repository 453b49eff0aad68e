package inboxdb

import (
	"context"
	"reflect"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// pipelinedTx is a transaction whose BEGIN travels with its first statements. pgx makes its own transactions only with
// a round trip of their own. Like those, a pipelinedTx belongs to one goroutine, and refuses everything after its end.
type pipelinedTx struct {
	pooled *pgxpool.Conn // nil after the end
	conn   *pgx.Conn
	ctx    context.Context //nolint:containedctx // for LargeObjects, which takes none
	native pgx.Tx          // nil until the handler needs savepoints or large objects

	beforeCommit string       // statements that travel with COMMIT
	atEnd        sessionState // of the connection, when it went back to the pool
}

func (tx *pipelinedTx) session() sessionState {
	switch {
	case tx.pooled != nil:
		return stateOf(tx.conn)
	case tx.atEnd.closed:
		return tx.atEnd
	}
	return sessionState{status: sessionIdle} // if COMMIT was never sent, the release has ended the transaction
}

// adopt wraps the open transaction in one of pgx, which has savepoints and large objects, and keeps that in tx.native.
// The transaction has begun already, so pgx gets an empty statement in place of BEGIN.
func (tx *pipelinedTx) adopt(ctx context.Context) (_ pgx.Tx, err error) {
	if tx.native != nil {
		return tx.native, nil
	}
	if tx.pooled == nil {
		return nil, pgx.ErrTxClosed
	}
	tx.native, err = tx.conn.BeginTx(ctx, pgx.TxOptions{BeginQuery: ";"})
	return tx.native, err
}

func (tx *pipelinedTx) Begin(ctx context.Context) (pgx.Tx, error) {
	native, err := tx.adopt(ctx)
	if err != nil {
		return nil, err
	}
	return native.Begin(ctx)
}

// LargeObjects cannot return an error. On a broken connection its result panics when it is used, which fails the
// attempt.
func (tx *pipelinedTx) LargeObjects() pgx.LargeObjects {
	native, err := tx.adopt(tx.ctx)
	if err != nil {
		return pgx.LargeObjects{}
	}
	return native.LargeObjects()
}

func (tx *pipelinedTx) Commit(ctx context.Context) error {
	return tx.end(ctx, tx.beforeCommit+"commit", pgx.Tx.Commit)
}

func (tx *pipelinedTx) Rollback(ctx context.Context) error {
	return tx.end(ctx, "rollback", pgx.Tx.Rollback)
}

// end commits or rolls back, and releases the connection. It runs statement, or calls native if pgx has adopted the
// transaction.
func (tx *pipelinedTx) end(ctx context.Context, statement string, native func(pgx.Tx, context.Context) error) error {
	if tx.pooled == nil {
		return pgx.ErrTxClosed
	}
	pooled := tx.pooled
	tx.pooled = nil
	defer func() {
		tx.atEnd = stateOf(tx.conn)
		pooled.Release() // which closes a connection that is still in a transaction
	}()
	if tx.native != nil {
		return native(tx.native, ctx)
	}
	tag, err := tx.conn.Exec(ctx, statement)
	if err != nil {
		return err
	}
	// PostgreSQL answers the commit of a failed transaction with ROLLBACK, and without an error.
	if statement != "rollback" && tag.String() == "ROLLBACK" {
		return pgx.ErrTxCommitRollback
	}
	return nil
}

func (tx *pipelinedTx) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	if tx.pooled == nil {
		return pgconn.CommandTag{}, pgx.ErrTxClosed
	}
	return tx.conn.Exec(ctx, sql, args...)
}

func (tx *pipelinedTx) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	if tx.pooled == nil {
		return tx.SendBatch(ctx, &pgx.Batch{}).Query()
	}
	return tx.conn.Query(ctx, sql, args...)
}

func (tx *pipelinedTx) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	if tx.pooled == nil {
		return tx.SendBatch(ctx, &pgx.Batch{}).QueryRow()
	}
	return tx.conn.QueryRow(ctx, sql, args...)
}

func (tx *pipelinedTx) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if tx.pooled == nil {
		return pgx.FailedBatchResults(b, pgx.ErrTxClosed)
	}
	return tx.conn.SendBatch(ctx, b)
}

func (tx *pipelinedTx) CopyFrom(
	ctx context.Context, table pgx.Identifier, columns []string, rows pgx.CopyFromSource,
) (int64, error) {
	if tx.pooled == nil {
		return 0, pgx.ErrTxClosed
	}
	return tx.conn.CopyFrom(ctx, table, columns, rows)
}

func (tx *pipelinedTx) Prepare(ctx context.Context, name, sql string) (*pgconn.StatementDescription, error) {
	if tx.pooled == nil {
		return nil, pgx.ErrTxClosed
	}
	return tx.conn.Prepare(ctx, name, sql)
}

func (tx *pipelinedTx) Conn() *pgx.Conn { return tx.conn }

// OfProgram reports whether a transaction has a type that neither this package nor pgx has defined.
func OfProgram(tx pgx.Tx) bool {
	switch tx.(type) {
	case *pipelinedTx, *pgxpool.Tx:
		return false
	}
	// pgx does not export the type of a single connection's transaction.
	t := reflect.TypeOf(tx)
	return t.Kind() != reflect.Pointer || t.Elem().PkgPath() != reflect.TypeFor[pgx.Conn]().PkgPath()
}
