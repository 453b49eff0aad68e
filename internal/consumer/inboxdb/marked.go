package inboxdb

import (
	"context"
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
)

// Mark identifies a transaction to other replicas, which may have to end it. It becomes two shared advisory locks, on
// (Scope, Replica) and on (Identity, Replica). They block nobody and show in pg_locks, also behind a pooler.
type Mark struct{ Scope, Identity, Replica int32 }

const (
	markTransaction = `SELECT ` + serverColumns + `,
		pg_advisory_xact_lock_shared($1::int, $3::int), pg_advisory_xact_lock_shared($2::int, $3::int), ` + durableCommit

	idleLimitSet = `SELECT set_config('idle_in_transaction_session_timeout', $1, true)`
)

// LimitIdle adds the statement that has PostgreSQL end the session if this transaction is idle for longer than limit.
func LimitIdle(statements *pgx.Batch, limit time.Duration) {
	statements.Queue(idleLimitSet, strconv.FormatInt(min(limit.Milliseconds(), math.MaxInt32), 10))
}

// DoMarked is Do for a transaction that may take any time. It returns a *LostError if there was no connection, if it
// broke, if the commit is in doubt, or if the session was read-only or had lost the inbox's tables to a handler's SET.
// Unlike that of Do, its commit waits for the disk (durable.go), so an ack may follow it.
//
// ctx needs no deadline: the transaction has a mark, so that the next replica can end it, and it is listed in
// d.flights, so that it is interrupted when its server is replaced (failover.go).
func (d *Database) DoMarked(ctx context.Context, mark Mark, statements *pgx.Batch, do func(pgx.Tx) error) error {
	beginning, f := d.flights.start(ctx)
	opening := d.marking(f, mark)
	opening.QueuedQueries = append(opening.QueuedQueries, statements.QueuedQueries...)
	db := d.restored(d.db)
	opened := false // the opening statements have succeeded, so a later error may be the handler's
	tx, err := begin(beginning, db, opening)
	if err == nil {
		d.flights.update(func() { f.socket = socketOf(tx) })
		err = complete(ctx, tx, opening, func(tx pgx.Tx) error {
			opened = true
			if do == nil {
				return nil
			}
			return do(tx)
		})
	}
	d.flights.end(f) // also if begin has failed, which an interruption can have caused
	// A pool can be configured to send only a cancel request when ctx ends. That ends the commit's wait for the
	// synchronous standby, and PostgreSQL reports success.
	if err == nil && ctx.Err() != nil {
		err = &LostError{Err: ctx.Err(), begun: true}
	}
	if err != nil && f.interrupted {
		return &LostError{Err: errNewPrimary}
	}
	// An earlier handler's SET may have hidden the inbox's tables from this session, which is no fault of this work.
	if !opened && d.beginRestoring(db, err) {
		return &LostError{Err: err}
	}
	if lost, ok := errors.AsType[*LostError](err); ok {
		lost.server = f.server
	}
	return err
}

// marking returns the statement that sets a transaction's mark and its commit mode, and stores in f which server it
// runs on.
func (d *Database) marking(f *flight, mark Mark) *pgx.Batch {
	b := &pgx.Batch{}
	b.Queue(markTransaction, mark.Scope, mark.Identity, mark.Replica).QueryRow(func(row pgx.Row) error {
		server, err := scanServer(row, nil, nil, nil)
		d.flights.update(func() { f.server = server })
		return err
	})
	return b
}
