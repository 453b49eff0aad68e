package inboxdb

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Do runs the opening statements and then do, if it is not nil, in a transaction, and commits. If the commit returns a
// *LostError, it may have succeeded. ctx must have a deadline, in case the server vanishes.
func (d *Database) Do(ctx context.Context, opening *pgx.Batch, do func(pgx.Tx) error) error {
	return transact(ctx, d.restored(d.db), opening, do)
}

// Ask is Do on the spare connection, for statements that must not wait for the workers.
func (d *Database) Ask(ctx context.Context, statements *pgx.Batch) error {
	return transact(ctx, d.restored(d.spare), statements, nil)
}

// transact is Do on any DB.
func transact(ctx context.Context, db DB, opening *pgx.Batch, do func(pgx.Tx) error) error {
	tx, err := begin(ctx, db, opening)
	if err != nil {
		return err
	}
	return complete(ctx, tx, opening, do)
}

// complete runs the opening statements and then do, if it is not nil, in a transaction that begin has returned. It
// commits, or rolls back after an error. The error is a *LostError if the connection is closed, or if the commit is in
// doubt.
func complete(ctx context.Context, tx pgx.Tx, opening *pgx.Batch, do func(pgx.Tx) error) error {
	if opening.Len() > 0 {
		if err := tx.SendBatch(ctx, opening).Close(); err != nil {
			closeIfReadOnly(ctx, tx, err)
			return abort(ctx, tx, err, false)
		}
	}
	if do != nil {
		if err := do(tx); err != nil {
			return abort(ctx, tx, err, true)
		}
	}
	err := tx.Commit(ctx)
	if CommitInDoubt(err) {
		return &LostError{Err: err, begun: true, answered: answeredByPostgres(err)}
	}
	return err
}

// CommitInDoubt reports whether a commit that has returned err may have succeeded all the same (I17). Only the command
// tag ROLLBACK proves that it has not. No SQLSTATE does: a pooler reports a lost server with a code of its own, and
// PostgreSQL raises a cancel request that it has held back during the commit as an ordinary error.
func CommitInDoubt(err error) bool {
	return err != nil && !errors.Is(err, pgx.ErrTxCommitRollback)
}

// answeredByPostgres reports whether the error of a commit comes from a session of PostgreSQL that goes on. The SQLSTATE
// cannot tell, because a deferred trigger can raise any. But PgBouncer omits the unlocalized severity from its own
// errors, and that of a shutdown is FATAL.
//
// This holds only for a commit. The other statements get the same severity from a server that has become read-only.
func answeredByPostgres(err error) bool {
	answer, ok := errors.AsType[*pgconn.PgError](err)
	return ok && answer.SeverityUnlocalized == "ERROR"
}

// abort rolls back after err. It returns err, as a *LostError if the connection is closed. begun tells whether the
// opening statements have succeeded.
func abort(ctx context.Context, tx pgx.Tx, err error, begun bool) error {
	lost := sessionOf(ctx, tx).closed
	rollBack(ctx, tx)
	if lost {
		return &LostError{Err: err, begun: begun}
	}
	return err
}

// The statuses of a session, as PostgreSQL reports them after each statement.
const (
	sessionIdle          = 'I'
	sessionInTransaction = 'T'
)

// sessionState is the state of a transaction's connection.
type sessionState struct {
	status byte // the last one that the server has reported
	closed bool
}

func stateOf(conn *pgx.Conn) sessionState {
	return sessionState{status: conn.PgConn().TxStatus(), closed: conn.IsClosed()}
}

// Ended reports whether a transaction is no longer open, because a handler has ended it, and whether its connection is
// closed.
func Ended(ctx context.Context, tx pgx.Tx) (ended, broken bool) {
	session := sessionOf(ctx, tx)
	return session.status == sessionIdle, session.closed
}

// sessionOf returns the state of a transaction's connection. If a handler has called Commit or Rollback, the connection
// is back in the pool, and belongs to its next user. A pipelinedTx remembers its last state; any other counts as idle.
func sessionOf(ctx context.Context, tx pgx.Tx) sessionState {
	if own, ok := tx.(*pipelinedTx); ok {
		return own.session()
	}
	err := tx.SendBatch(ctx, &pgx.Batch{}).Close() // pgx sends nothing for an empty batch
	if errors.Is(err, pgx.ErrTxClosed) {
		return sessionState{status: sessionIdle}
	}
	if tx.Conn() == nil { // an adapter that serves only Retry
		return sessionState{status: sessionInTransaction}
	}
	return stateOf(tx.Conn())
}

// rollBack also works when ctx has ended. If the server is silent, pgx closes the connection, which commits nothing
// either.
func rollBack(ctx context.Context, tx pgx.Tx) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), QuestionTimeout)
	defer cancel()
	_ = tx.Rollback(ctx)
}

// closeIfReadOnly keeps a session that cannot write from returning to the pool, where it would outlast the database's
// recovery. err must be that of the inbox's own statements: a handler's may come from another server.
func closeIfReadOnly(ctx context.Context, tx pgx.Tx, err error) {
	if errors.Is(err, errReadOnly) || SQLState(err) == readOnlyTransaction {
		_ = tx.Conn().Close(ctx)
	}
}

// begin returns a transaction whose first statements must be those of opening. With a pool of pgx it adds BEGIN to
// them, which saves a round trip. Any other DB may do more in its Begin.
func begin(ctx context.Context, db DB, opening *pgx.Batch) (pgx.Tx, error) {
	pool, ok := db.(*pgxpool.Pool)
	if !ok || opening.Len() == 0 {
		tx, err := db.Begin(ctx)
		if err != nil {
			return nil, &LostError{Err: err}
		}
		return tx, nil
	}
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return nil, &LostError{Err: err}
	}
	opening.QueuedQueries = append([]*pgx.QueuedQuery{{SQL: "begin"}}, opening.QueuedQueries...)
	return &pipelinedTx{pooled: conn, conn: conn.Conn(), ctx: ctx}, nil
}
