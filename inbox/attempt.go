package inbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// A handler must not end its transaction, but a helper that it shares with other code may do so. A batch has a guard
// against that (commitguard.go). A single event has none, because a handler that ends with "return tx.Commit(ctx)"
// does no harm. So unless such a handler succeeds and leaves its transaction open, the database is asked whether the
// event's claim was committed:
//
//	                 the claim is committed    it is not
//	returned nil     handled                   failed: errRolledBack
//	failed           a dead letter at once     failed, with the handler's error
//
// Another attempt would find a committed claim, and ack the event as a duplicate. Hence the dead letter.

// claimIsOwn tells this attempt's claim from that of another replica by the start of its transaction.
const claimIsOwn = `SELECT EXISTS (SELECT FROM processed_events WHERE consumer = $1 AND event_id = $2 AND processed_at = $3)`

var errRolledBack = errors.New("the handler has rolled its transaction back and returned nil, so the event has had no effect")

// committedError is the failure of a handler that had committed the event's claim. The event is in inbox_dead.
type committedError struct{ failure error }

func (e *committedError) Error() string {
	return fmt.Sprintf("the handler has committed and then failed, so a retry may repeat what was committed: %v", e.failure)
}

func (e *committedError) Unwrap() error { return e.failure }

// attempt is one call of a handler for a single event. It belongs to one goroutine.
type attempt struct {
	consumer  string
	event     *delivery
	claimedAt time.Time       // the claim's processed_at
	closed    <-chan struct{} // closed some time after the transaction's connection

	unclear   bool  // only the database can tell the result
	failure   error // of the handler
	committed bool  // the database's answer
	dead      bool  // settle has written a dead letter
}

// call calls the handler. It returns nil if the transaction is to be committed.
func (a *attempt) call(ctx context.Context, tx pgx.Tx, handle func() error) error {
	a.closed = tx.Conn().PgConn().CleanupDone()
	a.failure = handle()
	session := sessionOf(ctx, tx)
	open := session.status != sessionIdle
	// If the connection broke in an open transaction, nothing was committed, or a commit is in doubt. Both are retried.
	if open && (a.failure == nil || session.closed) {
		return a.failure
	}
	a.unclear = true
	if a.failure == nil {
		return errHandlerEnded
	}
	return a.failure
}

// settle finds out what has become of an unclear attempt, and writes its dead letter if it needs one. tx is a later
// transaction than the attempt's.
func (a *attempt) settle(ctx context.Context, tx pgx.Tx) error {
	err := tx.QueryRow(ctx, claimIsOwn, a.consumer, a.event.ID, a.claimedAt).Scan(&a.committed)
	if err != nil {
		return err
	}
	a.dead = a.committed && a.failure != nil && !a.failedInCommit()
	if !a.dead {
		return nil
	}
	reason := reasonText(&committedError{a.failure})
	_, err = tx.Exec(ctx, deadInsert, deadRow(a.consumer, a.event, a.event.ID, reason, a.event.attempts+1)...)
	return err
}

// failedInCommit reports whether the handler's error is that of its own commit, whose answer was lost with the
// connection. It is for a DB other than a pool of pgx: sessionOf cannot see a connection that such a DB has taken back.
func (a *attempt) failedInCommit() bool {
	const closing = time.Second // pgx closes a broken connection in the background
	return databaseDown(a.failure) && !wait(a.closed, closing)
}

// result returns the result of an attempt that is settled. err is the error of its transaction.
func (a *attempt) result(err error) error {
	switch {
	case a.dead:
		return &committedError{a.failure}
	case a.failure != nil:
		return err
	case a.committed:
		return nil
	}
	return errRolledBack
}

// conclude returns the result of an attempt whose transaction has returned err. If the attempt is unclear, it asks
// until the database answers, and at least once even during a stop: no other process could find out.
func (r *runner) conclude(ctx context.Context, a *attempt, err error) error {
	if !a.unclear {
		return err
	}
	pauses := newPauses(serverFirstPause, databaseMaxPause)
	for outage := false; ; outage = true {
		unanswered := r.settle(ctx, a)
		if unanswered == nil && outage && !a.committed { // the outage may be why the handler failed
			return &lostError{error: err}
		}
		if unanswered == nil {
			return a.result(err)
		}
		pause := pauses.NextBackOff()
		r.failureLog(a.event, unanswered).Warn("the database does not tell whether a handler has committed, asking again",
			"reason", unanswered, "handler_error", a.failure, "pause", pause)
		if !wait(r.ending, pause) {
			return &lostError{error: err}
		}
	}
}

func (r *runner) settle(ctx context.Context, a *attempt) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), questionTimeout)
	defer cancel()
	db := r.restored(r.spare)
	err := transact(ctx, db, &pgx.Batch{}, func(tx pgx.Tx) error { return a.settle(ctx, tx) })
	r.beginRestoring(db, err)
	return err
}
