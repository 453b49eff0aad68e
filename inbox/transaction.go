package inbox

import (
	"context"
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// lostError means that the connection to the database broke, could not be made, or was of no use: it is read-only, or
// an earlier handler has changed its settings. It is also the error of every commit that is in doubt.
type lostError struct {
	error
	begun    bool      // a transaction had begun, so the event may be the cause
	server   time.Time // on which it had
	answered bool      // PostgreSQL itself has answered the commit, so there was no outage
}

func (e *lostError) Unwrap() error { return e.error }

// sqlState returns the code of an error of PostgreSQL, "" for any other.
func sqlState(err error) string {
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refused.Code
	}
	return ""
}

const readOnlyTransaction = "25006" // SQLSTATE

const idleLimitSet = `SELECT set_config('idle_in_transaction_session_timeout', $1, true)`

// opening returns the statements with which each transaction of a runner begins. They mark it with advisory locks, by
// which the next replica can find and end it, and store in f which server it runs on. With a Timeout they also limit
// how long it may be idle.
func (r *runner) opening(f *flight) *pgx.Batch {
	b := &pgx.Batch{}
	b.Queue(markTransaction, r.scope, r.identity.Load(), r.replica).QueryRow(func(row pgx.Row) error {
		server, err := scanServer(row, nil, nil)
		r.flights.update(func() { f.server = server })
		return err
	})
	if r.Timeout > 0 {
		// PostgreSQL's limit is a second longer, so that the handler's context ends first: its error says more.
		limit := min(r.Timeout.Milliseconds()+time.Second.Milliseconds(), math.MaxInt32)
		b.Queue(idleLimitSet, strconv.FormatInt(limit, 10))
	}
	return b
}

// transact runs statements and then do, if it is not nil, in a transaction, and commits. It returns a *lostError if
// there was no connection, if it broke, if the commit is in doubt, or if the session was read-only or had lost the
// inbox's tables to a handler's SET. Unlike with the function transact, ctx needs no deadline: the transaction is
// marked, so that the next replica can end it (takeover_evict.go), and it is listed in r.flights, so that it is
// interrupted when its server is replaced (failover.go).
func (r *runner) transact(ctx context.Context, statements *pgx.Batch, do func(pgx.Tx) error) error {
	beginning, f := r.flights.start(ctx)
	opening := r.opening(f)
	opening.QueuedQueries = append(opening.QueuedQueries, statements.QueuedQueries...)
	db := r.restored(r.DB)
	opened := false // the opening statements have succeeded, so a later error may be the handler's
	tx, err := begin(beginning, db, opening)
	if err == nil {
		r.flights.update(func() { f.socket = socketOf(tx) })
		err = complete(ctx, tx, opening, func(tx pgx.Tx) error {
			opened = true
			if do == nil {
				return nil
			}
			return do(tx)
		})
	}
	r.flights.end(f) // also if begin has failed, which an interruption can have caused
	if err != nil && f.interrupted {
		return &lostError{error: errNewPrimary}
	}
	// An earlier handler's SET may have hidden the inbox's tables from this session, which is not this event's fault.
	if !opened && r.beginRestoring(db, err) {
		return &lostError{error: err}
	}
	if lost, ok := errors.AsType[*lostError](err); ok {
		lost.server = f.server
	}
	return err
}

// transaction is transact for work on inbox_dead that has no opening statements of its own.
func (r *runner) transaction(ctx context.Context, do func(pgx.Tx) error) error {
	opening := &pgx.Batch{}
	opening.Queue(`SELECT FROM inbox_dead WHERE false`) // fails in a session that a handler has changed
	return r.transact(ctx, opening, do)
}

// transact runs the opening statements and then do, if it is not nil, in a transaction, and commits. If the commit
// returns a *lostError, it may have succeeded: the next attempt finds out. ctx must have a deadline, in case the server
// vanishes.
func transact(ctx context.Context, db DB, opening *pgx.Batch, do func(pgx.Tx) error) error {
	tx, err := begin(ctx, db, opening)
	if err != nil {
		return err
	}
	return complete(ctx, tx, opening, do)
}

// complete runs the opening statements and then do, if it is not nil, in a transaction that begin has returned. It
// commits, or rolls back after an error. The error is a *lostError if the connection is closed, or if the commit is in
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
	if commitInDoubt(err) {
		return &lostError{error: err, begun: true, answered: answeredByPostgres(err)}
	}
	return err
}

// commitInDoubt reports whether a commit that has returned err may have succeeded all the same (I17). Only the command
// tag ROLLBACK proves that it has not. No SQLSTATE does: a pooler reports a lost server with a code of its own, and
// PostgreSQL raises a cancel request that it has held back during the commit as an ordinary error.
func commitInDoubt(err error) bool {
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

// abort rolls back after err. It returns err, as a *lostError if the connection is closed. begun tells whether the
// opening statements have succeeded.
func abort(ctx context.Context, tx pgx.Tx, err error, begun bool) error {
	lost := sessionOf(ctx, tx).closed
	rollBack(ctx, tx)
	if lost {
		return &lostError{error: err, begun: begun}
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
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), questionTimeout)
	defer cancel()
	_ = tx.Rollback(ctx)
}

// closeIfReadOnly keeps a session that cannot write from returning to the pool, where it would outlast the database's
// recovery. err must be that of the inbox's own statements: a handler's may come from another server.
func closeIfReadOnly(ctx context.Context, tx pgx.Tx, err error) {
	if errors.Is(err, errReadOnly) || sqlState(err) == readOnlyTransaction {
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
			return nil, &lostError{error: err}
		}
		return tx, nil
	}
	conn, err := pool.Acquire(ctx)
	if err != nil {
		return nil, &lostError{error: err}
	}
	opening.QueuedQueries = append([]*pgx.QueuedQuery{{SQL: "begin"}}, opening.QueuedQueries...)
	return &pipelinedTx{pooled: conn, conn: conn.Conn(), ctx: ctx}, nil
}
