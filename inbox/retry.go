package inbox

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// retryEvery is the time between two looks for events that somebody wants to be handled once more.
const retryEvery = 5 * time.Second

// restoreTimeout bounds how long a stopping runner tries to put an interrupted request back.
const restoreTimeout = 15 * time.Second

// A number of attempts below zero asks for a retry. Whoever takes the event makes the number one more than it was.
const (
	retryAsk     = `UPDATE inbox_dead SET attempts = least(attempts, -1 - attempts) WHERE consumer = $1`
	retryAsked   = `SELECT event_id FROM inbox_dead WHERE consumer = $1 AND attempts < 0 ORDER BY stream_sequence LIMIT 1000`
	retryTake    = `UPDATE inbox_dead SET attempts = -attempts WHERE consumer = $1 AND event_id = $2 AND attempts < 0`
	retryRestore = `UPDATE inbox_dead SET attempts = -attempts WHERE consumer = $1 AND event_id = $2 AND attempts > 0`
	retryFailed  = `UPDATE inbox_dead SET reason = $3, failed_at = now() WHERE consumer = $1 AND event_id = $2`
)

// AskRetry asks the service to handle a dead event once more: a process in [Run] does so within seconds, as by [Retry]. If
// that fails, the event stays dead, with the new reason. The error wraps ErrNotDead if there is no such event.
//
// The request is stored with the event and outlives restarts. Only a process that dies while it handles this very event
// uses the request up, since the event may be the cause.
func AskRetry(ctx context.Context, db DB, consumer, eventID string) error {
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, retryAsk+` AND event_id = $2`, consumer, eventID)
		if err == nil && tag.RowsAffected() == 0 {
			return ErrNotDead
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("ask for a retry of event %q of consumer %q: %w", eventID, consumer, err)
	}
	return nil
}

// AskRetryAll is [AskRetry] for all dead events of a consumer, in one statement, and returns their number. If each is not
// nil, it gets their ids before the commit, and its error withdraws all requests.
func AskRetryAll(ctx context.Context, db DB, consumer string, each func(eventID string) error) (asked int64, err error) {
	if each == nil {
		each = func(string) error { return nil }
	}
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		rows, err := tx.Query(ctx, retryAsk+` RETURNING event_id`, consumer)
		if err != nil {
			return err
		}
		var id string
		tag, err := pgx.ForEachRow(rows, []any{&id}, func() error { return each(id) })
		asked = tag.RowsAffected()
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("ask for a retry of the dead events of consumer %q: %w", consumer, err)
	}
	return asked, nil
}

// retryDead serves retry requests until the session ends.
func (r *runner) retryDead(ctx context.Context) {
	for r.retryPage(ctx) || wait(r.ending, retryEvery) {
	}
}

// retryPage serves the first requests in stream order, and reports whether to look for more at once.
func (r *runner) retryPage(ctx context.Context) bool {
	var ids []string
	err := r.transaction(ctx, func(tx pgx.Tx) error {
		rows, err := tx.Query(ctx, retryAsked, r.Name)
		if err == nil {
			ids, err = pgx.CollectRows(rows, pgx.RowTo[string])
		}
		return err
	})
	if err != nil {
		return false // the workers tell of a database that is unreachable
	}
	for _, id := range ids {
		if !r.retryOne(ctx, id) {
			return false
		}
	}
	return len(ids) > 0
}

// retryOne serves one request, and reports whether to go on. It takes the request in a transaction of its own, so that an
// event which ends the process does not end the next one too.
func (r *runner) retryOne(ctx context.Context, id string) bool {
	r.alone.Lock() // if it ends the process, no other event is in work
	defer r.alone.Unlock()
	select {
	case <-r.ending:
		return false
	default:
	}
	began, d := time.Now(), &delivery{Message: Message{ID: id}}
	taken, err := r.updateDead(ctx, retryTake, id)
	if !taken { // another process is serving the requests, or the database is unreachable
		return false
	}
	if err == nil {
		err = r.transaction(ctx, func(tx pgx.Tx) error {
			return retryIn(ctx, tx, r.Name, id, func(ctx context.Context, tx pgx.Tx, m Message) error {
				d.Message = m
				return r.call(ctx, tx, d)
			})
		})
	}
	lost, isLost := errors.AsType[*lostError](err)
	switch {
	case err == nil:
		r.Observe(d.Message, Handled)
		r.Log.Info("a dead event was handled after all", "event_id", id)
	case errors.Is(err, ErrNotDead): // somebody else has retried it
	case ctx.Err() != nil, isLost && (r.awaitDatabase(ctx, lost, began) || !d.handled): // not the event's fault
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreTimeout)
		defer cancel()
		if _, err := r.updateDead(ctx, retryRestore, id); err != nil {
			r.Log.Error("a retry was interrupted and the event stays dead: request it again", "event_id", id, "reason", err)
		}
		return false
	default:
		r.Observe(d.Message, Failed)
		r.Log.Error("a dead event failed once more", "event_id", id, "reason", err)
		_, _ = r.updateDead(ctx, retryFailed, id, clean(err.Error())) // it stays dead in any case
	}
	return true
}

// updateDead runs a statement whose first argument is the consumer. matched with an error means that the commit is in doubt.
func (r *runner) updateDead(ctx context.Context, statement string, args ...any) (matched bool, err error) {
	err = r.transaction(ctx, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, statement, append([]any{r.Name}, args...)...)
		matched = tag.RowsAffected() > 0
		return err
	})
	return matched, err
}
