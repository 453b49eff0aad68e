package inbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// worker handles batches until the lanes stop. ctx bounds its transactions.
func (r *runner) worker(ctx context.Context) {
	for {
		batch := r.lanes.take(r.Batch)
		if batch == nil {
			return
		}
		if len(batch) > 1 {
			err := r.together(ctx, batch)
			if err == nil {
				r.succeeded(ctx, batch...)
				r.lanes.done(batch...)
				continue
			}
			r.Log.Debug("a batch failed, handling its events one by one", "events", len(batch), "reason", err)
		}
		r.singly(ctx, batch)
	}
}

// singly handles each event of a batch in a transaction of its own. If one is not done, those behind it in its lane go back
// with it.
func (r *runner) singly(ctx context.Context, batch []*delivery) {
	blocked := map[string]bool{}
	for _, d := range batch {
		if blocked[d.key()] {
			continue
		}
		if pause, again := r.attempt(ctx, d); again {
			blocked[d.key()] = true
			r.lanes.retry(d, pause)
			continue
		}
		r.lanes.done(d)
	}
}

// attempt handles an event. If again is true the event is not done, and is to be tried again after the pause.
func (r *runner) attempt(ctx context.Context, d *delivery) (pause time.Duration, again bool) {
	began := time.Now()
	d.handled = false
	err := r.process(ctx, d)
	if err == nil {
		r.succeeded(ctx, d)
		return 0, false
	}
	if ctx.Err() != nil {
		return 0, true
	}
	if lost, ok := errors.AsType[*lostError](err); ok && r.awaitDatabase(ctx, lost, began) {
		return serverFirstPause, true
	}
	log := r.eventLog(d).With("reason", err)
	switch {
	case errors.Is(err, errEarly):
		return d.pauses.NextBackOff(), true
	case errors.Is(err, errNoID), errors.As(err, new(*GapError)): // trying again changes nothing
	case errors.Is(err, ErrPermanent):
		d.attempts++
	default:
		if d.attempts++; d.attempts < r.Attempts {
			pause = d.pauses.NextBackOff()
			r.Observe(d.Message, Failed)
			log.Warn("an event failed, trying again", "attempt", d.attempts, "pause", pause)
			return pause, true
		}
	}
	if err := r.bury(ctx, d, err); err != nil {
		pause = d.pauses.NextBackOff()
		r.Observe(d.Message, Failed)
		log.Warn("an event failed for good and could not be moved to inbox_dead, trying again", "err", err, "pause", pause)
		return pause, true
	}
	log.Error("an event failed for good: it is in inbox_dead", "attempts", d.attempts)
	return 0, false
}

func (r *runner) eventLog(d *delivery) *slog.Logger {
	return r.Log.With("event_id", d.ID, "subject", d.Subject, "stream_sequence", d.StreamSequence)
}

// lostError means that the connection to the database broke, or could not be made.
type lostError struct {
	error
	begun bool // a transaction had begun, so the event may be the cause
}

func (e *lostError) Unwrap() error { return e.error }

// transaction runs do in a transaction, and commits. If the commit returns a *lostError, it may have succeeded: the next
// attempt finds out.
func (r *runner) transaction(ctx context.Context, do func(pgx.Tx) error) error {
	tx, err := r.DB.Begin(ctx)
	if err != nil {
		return &lostError{error: err}
	}
	if err = do(tx); err != nil {
		lost := tx.Conn().IsClosed()
		_ = tx.Rollback(context.WithoutCancel(ctx)) // without it nothing is committed either
		if lost {
			err = &lostError{error: err, begun: true}
		}
		return err
	}
	err = tx.Commit(ctx) // the connection is back in the pool afterwards, so the error has to tell whether it broke
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if err == nil || ok && !strings.HasPrefix(refused.Code, "57P") || errors.Is(err, pgx.ErrTxCommitRollback) {
		return err
	}
	return &lostError{error: err, begun: true}
}

// awaitDatabase waits until the database accepts transactions; one worker asks for all. It reports whether the database was
// unreachable since then. If it was not, the event broke the connection: by a deadline of its handler, or by what it does to
// the server.
func (r *runner) awaitDatabase(ctx context.Context, lost *lostError, since time.Time) (unreachable bool) {
	r.outage.Lock()
	defer r.outage.Unlock()
	pauses := newPauses(serverFirstPause, serverMaxPause)
	for reason := error(lost); ; {
		err := r.transaction(ctx, func(pgx.Tx) error { return nil })
		if err == nil {
			return !lost.begun || r.lastOutage.After(since)
		}
		r.lastOutage = time.Now()
		pause := pauses.NextBackOff()
		r.Log.Warn("the database is unreachable, trying again", "reason", reason, "pause", pause)
		reason = err
		if !wait(r.ending, pause) {
			return true
		}
	}
}

var errNoID = errors.New("the message has no Nats-Msg-Id: nothing tells its second delivery from its first")

// effect gives one event its effect, unless it had it before.
func (r *runner) effect(ctx context.Context, d *delivery) error {
	if d.ID == "" {
		return errNoID
	}
	return r.transaction(ctx, func(tx pgx.Tx) error {
		_, err := Once(ctx, tx, r.Name, d.ID, func(ctx context.Context, tx pgx.Tx) error {
			if d.suspect() {
				if _, err := tx.Exec(ctx, deadDelete, r.Name, d.ID); err != nil {
					return err
				}
			}
			return r.handle(ctx, tx, d)
		})
		return err
	})
}

// handle checks the numbers of events that were not processed before, and calls the application for each of them.
func (r *runner) handle(ctx context.Context, tx pgx.Tx, events ...*delivery) error {
	last, err := advance(ctx, tx, r.Name, events...)
	if err != nil {
		return err
	}
	for _, d := range events {
		if err := r.checkNumber(d, last); err != nil {
			return err
		}
		if err := r.call(ctx, tx, d); err != nil {
			return err
		}
	}
	return nil
}

// call calls the application, and turns its panic into an error. It warns of a slow handler, which would block its aggregate
// and a worker without a word.
func (r *runner) call(ctx context.Context, tx pgx.Tx, d *delivery) (err error) {
	slow := time.AfterFunc(r.MaxPause, func() {
		r.eventLog(d).Warn("a handler is slow and blocks its aggregate", "since", r.MaxPause)
	})
	defer slow.Stop()
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the handler panics: %v\n%s", p, debug.Stack())
		}
	}()
	d.handled = true
	return r.Handle(ctx, tx, d.Message)
}

const claimAll = `INSERT INTO processed_events (consumer, event_id)
	SELECT $1, id FROM unnest($2::text[]) AS id ORDER BY id ON CONFLICT DO NOTHING RETURNING event_id`

// together gives the events of a batch their effects in one transaction. After an error none has had its effect.
func (r *runner) together(ctx context.Context, batch []*delivery) error {
	ids := make([]string, len(batch))
	for i, d := range batch {
		d.handled = false
		if ids[i] = d.ID; d.ID == "" {
			return errNoID
		}
		if d.suspect() {
			return errSuspect
		}
	}
	r.alone.RLock()
	defer r.alone.RUnlock()
	return r.transaction(ctx, func(tx pgx.Tx) error {
		rows, err := tx.Query(ctx, claimAll, r.Name, ids)
		if err != nil {
			return err
		}
		claimed, id := make(map[string]bool, len(batch)), ""
		_, err = pgx.ForEachRow(rows, []any{&id}, func() error {
			claimed[id] = true
			return nil
		})
		if err != nil {
			return err
		}
		fresh := slices.DeleteFunc(slices.Clone(batch), func(d *delivery) bool {
			processed := !claimed[d.ID]
			delete(claimed, d.ID) // the batch may hold the same event twice
			return processed
		})
		return r.handle(ctx, tx, fresh...)
	})
}
