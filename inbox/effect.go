package inbox

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

var errNoID = errors.New("the message has no Nats-Msg-Id: nothing tells its second delivery from its first")

// process handles a batch, and commits all its effects in one transaction; events that were processed before are
// skipped. After an error no event has had its effect, with two exceptions. The handler of an event that is marked as
// buried has committed, and then failed. And after an *inboxdb.LostError the commit may have succeeded, which the next
// attempt finds out.
func (w *workers) process(ctx context.Context, batch []*delivery) error {
	for _, d := range batch {
		d.handled = false
		d.discarded = false
		if d.ID == "" {
			return errNoID
		}
	}
	if slices.ContainsFunc(batch, (*delivery).suspect) {
		return w.processSuspects(ctx, batch)
	}
	// The batch waits for an event that must be handled alone, and for the retry of a dead event of its aggregates.
	leave := w.gate.enter(&pass{events: batch})
	defer leave()
	return w.effects(ctx, batch)
}

// effects runs the transaction of a batch: it claims the events, and the handler gets those that were not processed
// before. If one of those must wait behind a held or dead event, effects rolls back instead, and returns a heldError
// with the held aggregates.
func (w *workers) effects(ctx context.Context, batch []*delivery) error {
	defer w.warnIfSlow(batch[0]).Stop()
	opening := &pgx.Batch{}
	claimed, held := w.queueOpening(opening, batch) // transact fills both in before it calls handleClaimed
	originals := keepOriginals(batch...)
	defer originals.release()
	// For a single event, the attempt notes whether its handler commits; see attempt.go. A larger batch leaves the
	// attempt unused, and conclude returns the error as it is.
	single := &attempt{consumer: w.Name, event: batch[0]}
	err := w.transact(ctx, opening, func(tx pgx.Tx) error { return w.handleClaimed(ctx, tx, claimed, held, single) })
	if err != nil {
		originals.restore(batch...) // the handler may have changed payloads or headers
	}
	return w.conclude(ctx, single, err)
}

// needsGuard reports whether a handler must be kept from committing the batch's transaction; see inboxdb.QueueGuard.
func needsGuard(batch []*delivery) bool { return len(batch) > 1 }

// queueOpening adds the statements with which the transaction of a batch begins, in one round trip. They claim the
// events, renew the claims of a repair's copies, ask which aggregates are held, and delete the events' rows in
// inbox_held and their crash notes in inbox_dead. Both results are filled in when the statements run.
func (w *workers) queueOpening(opening *pgx.Batch, batch []*delivery) (claimed *claims, held heldError) {
	claimed = w.queueClaim(opening, batch)
	w.queueRenewal(opening, batch)
	held = w.queueHeldCheck(opening, batch)
	w.queueRelease(opening, batch)
	if ids := suspectIDs(batch); len(ids) > 0 {
		opening.Queue(notesDelete, w.Name, ids)
	}
	if needsGuard(batch) {
		inboxdb.QueueGuard(opening)
	}
	return claimed, held
}

// handleClaimed calls the application for the events that tx has claimed, except for those from before the service's
// start. If one of them is of a held aggregate, it handles none, and returns held as the error. single is the attempt
// for a batch of one event.
func (w *workers) handleClaimed(
	ctx context.Context, tx pgx.Tx, claimed *claims, held heldError, single *attempt,
) error {
	fresh, err := claimed.fresh(ctx, tx)
	if err != nil {
		return err
	}
	// History waits its turn, too. It may be the repaired copy of a held event, whose claim it must not take.
	if slices.ContainsFunc(fresh, func(d *delivery) bool { return held[d.AggregateID] }) {
		return held
	}
	wanted, err := w.discardHistory(ctx, tx, fresh, claimed.last)
	if err != nil {
		return err
	}
	if needsGuard(claimed.batch) {
		return w.handleGuarded(ctx, tx, wanted, claimed.last)
	}
	if len(wanted) == 0 {
		return nil
	}
	single.claimedAt = claimed.at
	return w.handleSingle(ctx, tx, single, claimed.last)
}

// warnIfSlow logs a warning after MaxPause, unless the caller has stopped the timer by then. Nothing else would show
// that a slow transaction blocks its aggregate and a worker.
func (r *runner) warnIfSlow(d *delivery) *time.Timer {
	return time.AfterFunc(r.MaxPause, func() {
		r.failureLog(d, nil).Warn("a handler is slow and blocks its aggregate, or waits for a connection or a lock", "since", r.MaxPause)
	})
}

// handleSingle checks the number of an event that was not processed before, and calls the application for it.
func (w *workers) handleSingle(ctx context.Context, tx pgx.Tx, a *attempt, last map[string]int64) error {
	if err := w.checkNumber(a.event, last); err != nil {
		return err
	}
	return a.call(ctx, tx, func(tx pgx.Tx) error { return w.call(ctx, tx, a.event) })
}

// handleGuarded calls the application for the events of a batch of several, after checking their numbers against last,
// the aggregates' last numbers. Meanwhile a guard makes every commit fail, since a handler's commit would mark the
// whole batch as processed. At the end it closes the guard, which allows the commit.
func (w *workers) handleGuarded(ctx context.Context, tx pgx.Tx, events []*delivery, last map[string]int64) error {
	perCall := 1
	if w.HandleBatch != nil {
		perCall = w.Batch
	}
	for part := range slices.Chunk(events, perCall) {
		for _, d := range part {
			if err := w.checkNumber(d, last); err != nil {
				return err
			}
		}
		err := w.call(ctx, tx, part...)
		if ended, _ := inboxdb.Ended(ctx, tx); ended { // the next call would write without a transaction
			return errHandlerEnded
		}
		if err != nil {
			return err
		}
	}
	return inboxdb.CloseGuard(ctx, tx)
}

// call calls the application once, and turns its panic into an error.
func (r *runner) call(ctx context.Context, tx pgx.Tx, events ...*delivery) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("the handler panics: %v\n%s", p, debug.Stack())
		}
	}()
	if r.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, r.Timeout)
		defer cancel()
	}
	for _, d := range events {
		d.handled = true
	}
	if r.HandleBatch == nil {
		return r.Handle(ctx, tx, events[0].Message)
	}
	messages := make([]Message, len(events))
	for i, d := range events {
		messages[i] = d.Message
	}
	return r.HandleBatch(ctx, tx, messages)
}
