package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// A handler must not end its transaction, but a helper that it shares with other code may do so. A batch has a guard
// against that (inboxdb.QueueGuard). A single event has none, because a handler that ends with "return tx.Commit(ctx)"
// does no harm. So unless such a handler succeeds and leaves its transaction open, the database is asked whether the
// event's claim was committed:
//
//	                 the claim is committed    it is not
//	returned nil     handled                   failed: errRolledBack
//	failed           a dead letter at once     failed, with the handler's error
//
// Another attempt would find a committed claim, and ack the event as a duplicate. Hence the dead letter.

// claimIsOwn tells this attempt's claim from that of another replica by the start of its transaction. Only a
// repair's copy of the event that was stored after that start, or is held, can change the time meanwhile; see
// renewalUpdate.
// If that happens after a handler has committed and failed, the event gets no dead letter, and counts as handled.
const claimIsOwn = `SELECT EXISTS (SELECT FROM processed_events
	WHERE consumer = $1 AND event_id = $2 AND processed_at = $3::timestamptz)`

var errHandlerEnded = errors.New("the handler has committed or rolled back its transaction")

var errRolledBack = errors.New("the handler has rolled its transaction back and returned nil: " +
	"whatever it writes after the rollback is committed, and each attempt repeats it")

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
	claimedAt time.Time // the claim's processed_at

	// These describe the call of the handler.
	called  bool  // false if the attempt has ended before that, as after an error or for a duplicate
	failure error // of the handler
	ended   bool  // the handler has left no open transaction
	broken  bool  // its connection is closed, so the server may still be working on a commit
	inDoubt bool  // the handler has called Commit, which has failed and may have succeeded all the same

	committed bool // the database has the attempt's claim; set by settle
}

// call calls the handler, and records in the attempt its error and the state in which it has left the transaction. It
// returns nil if the caller is to commit: the handler has succeeded, and has left a transaction open.
func (a *attempt) call(ctx context.Context, tx pgx.Tx, handle func(pgx.Tx) error) error {
	a.called = true
	a.failure = handle(a.watch(tx))
	a.ended, a.broken = inboxdb.Ended(ctx, tx)
	if a.ended && a.failure == nil {
		return errHandlerEnded
	}
	return a.failure
}

// watch returns the transaction for the handler. One of the program's own type is passed on as it is, because the
// handler may assert that type.
func (a *attempt) watch(tx pgx.Tx) pgx.Tx {
	if inboxdb.OfProgram(tx) {
		return tx
	}
	return watchedTx{tx, a}
}

// watchedTx notes a handler's commit that is in doubt. The handler's error cannot tell: it may be that of any server.
type watchedTx struct {
	pgx.Tx
	attempt *attempt
}

func (tx watchedTx) Commit(ctx context.Context) error {
	err := tx.Tx.Commit(ctx)
	endedBefore := errors.Is(err, pgx.ErrTxClosed) // this call has sent nothing
	if inboxdb.CommitInDoubt(err) && !endedBefore {
		tx.attempt.inDoubt = true
	}
	return err
}

// unclear reports whether only the database can tell the result of an attempt whose transaction has returned err. A
// commit that is in doubt is retried: if it has succeeded, the next attempt rightly finds a duplicate.
func (a *attempt) unclear(err error) bool {
	if !a.called || err == nil || a.inDoubt {
		return false
	}
	// If the handler has neither failed nor ended its transaction, err is that of the inbox's own commit. If that has
	// been rolled back, the handler may still have committed the claim before, with COMMIT AND CHAIN.
	return a.failure != nil || a.ended || !inboxdb.CommitInDoubt(err)
}

// settle asks the database, in a later transaction tx, whether the attempt has committed its claim, as its handler may
// have done, and sets a.committed. If the claim is committed although the attempt has failed, settle writes a dead
// letter, because another attempt would take the event for a duplicate.
func (a *attempt) settle(ctx context.Context, tx pgx.Tx, attemptErr error) error {
	if a.broken { // the server may still be working on a commit
		if err := a.awaitEnd(ctx, tx); err != nil {
			return err
		}
	}
	if err := tx.QueryRow(ctx, claimIsOwn, a.consumer, a.event.ID, a.claimedAt).Scan(&a.committed); err != nil {
		return err
	}
	if !a.committed {
		return nil
	}
	reason, isDead := a.deadLetter(attemptErr)
	if !isDead { // an ack follows, and the handler's commit may have stopped waiting for the standby
		return inboxdb.RequireStandby(ctx, tx)
	}
	row := deadRow(a.consumer, a.event, a.event.ID, reasonText(reason), a.event.attempts+1)
	_, err := tx.Exec(ctx, deadInsert, row...)
	return err
}

// awaitEnd waits until the attempt's transaction has ended on the server. It inserts the same claim, which blocks while
// that transaction is open. If the insert adds a row, the attempt has not committed, and the row is deleted again.
func (a *attempt) awaitEnd(ctx context.Context, tx pgx.Tx) error {
	tag, err := tx.Exec(ctx, claim, a.consumer, a.event.ID)
	if err != nil || tag.RowsAffected() == 0 {
		return err
	}
	_, err = tx.Exec(ctx, claimsDelete, a.consumer, []string{a.event.ID})
	return err
}

// deadLetter returns the reason of a settled attempt's dead letter, which it needs if its claim was committed and it
// has failed all the same.
func (a *attempt) deadLetter(err error) (reason *committedError, needed bool) {
	return &committedError{cmp.Or(a.failure, err)}, a.committed && !a.endedWithoutError()
}

func (a *attempt) endedWithoutError() bool { return a.ended && a.failure == nil }

// result returns the outcome of an attempt after settle has found out whether its claim was committed. err is the error
// of the attempt's own transaction. If settle has written a dead letter, result marks the event as buried, and returns
// the dead letter's reason.
func (a *attempt) result(err error) error {
	dead, isDead := a.deadLetter(err)
	switch {
	case isDead:
		a.event.buried = true
		return dead
	case a.committed: // by the handler, which has then returned nil
		return nil
	case a.endedWithoutError(): // the handler has ended the transaction without committing the claim
		return errRolledBack
	}
	return err
}

// conclude returns the result of an attempt whose transaction has returned attemptErr. That is attemptErr itself,
// unless the attempt is unclear: its handler may have committed the event's claim. Then conclude asks until the
// database answers, and at least once even during a stop, because no other process could find out. If it has to give
// up, it returns a *inboxdb.LostError.
func (r *runner) conclude(ctx context.Context, a *attempt, attemptErr error) error {
	if !a.unclear(attemptErr) {
		return attemptErr
	}
	// Most failures show no sign of a commit, and must not delay a stop during an outage: for them, the questions end
	// with the session. If the handler has ended its transaction, they go on for as long as handlers may work.
	stopAsking := (<-chan struct{})(r.ending)
	if a.ended {
		stopAsking = ctx.Done()
	}
	pauses := newPauses(serverFirstPause, databaseMaxPause)
	for {
		began := time.Now()
		questionErr := r.settle(ctx, a, attemptErr)
		if questionErr == nil {
			return a.result(attemptErr)
		}
		lost, isLost := errors.AsType[*inboxdb.LostError](questionErr)
		if isLost && r.awaitDatabase(ctx, lost, began) {
			// The outage may be why the handler has failed, so the attempt does not count.
			attemptErr = &inboxdb.LostError{Err: cmp.Or(a.failure, attemptErr)}
		} else {
			r.failureLog(a.event, questionErr).Warn("the database does not tell whether a handler has committed, asking again", "reason", questionErr)
		}
		if !wait(stopAsking, pauses.NextBackOff()) {
			r.logUnsettled(a, questionErr)
			return &inboxdb.LostError{Err: attemptErr}
		}
	}
}

// logUnsettled logs that the outcome of an attempt stays unknown, if its handler has ended the transaction.
func (r *runner) logUnsettled(a *attempt, reason error) {
	if a.ended {
		r.eventLog(a.event).Error("a handler has ended its transaction, and the database does not tell how: "+
			"if it has committed, the event counts as handled", "handler_error", a.failure, "reason", reason)
	}
}

// settle runs the attempt's settle in a new transaction. That has no deadline while ctx lasts, because a busy pool is
// no outage.
func (r *runner) settle(ctx context.Context, a *attempt, err error) error {
	question, release := outlasting(ctx, questionTimeout)
	defer release()
	return r.transaction(question, func(tx pgx.Tx) error { return a.settle(question, tx, err) })
}
