package inbox

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

// retryEvery is the time between two looks for events that somebody wants to be handled once more.
const retryEvery = 5 * time.Second

// retryPatience is how long the retries of other aggregates wait for one.
const retryPatience = time.Second

// restoreTimeout bounds how long a stopping retrier tries to put an interrupted request back.
const restoreTimeout = 15 * time.Second

// A request for a retry is stored in the column attempts: retryAsk turns n attempts into -1-n. retryTake negates that
// to n+1, which removes the request and counts the attempt in one step. retryRestore negates it once more.
const (
	retryAsk = `UPDATE inbox_dead d SET attempts = least(attempts, -1 - attempts) WHERE consumer = $1`
	// retryAskAll skips the crash notes of events in work. While it waited for one, it would keep others locked, and
	// their writers could not delete them.
	retryAskAll = retryAsk + ` AND (NOT ` + inboxrow.IsNote + ` OR event_id = ANY (ARRAY(
		SELECT event_id FROM inbox_dead d WHERE consumer = $1 AND ` + inboxrow.IsNote + ` FOR UPDATE SKIP LOCKED)))`

	retryAsked = `SELECT event_id, coalesce(aggregate, ''), lane, strpos(reason, '` + endedText + `') > 0
		FROM inbox_dead, nullif(headers #>> '{Relay-Aggregate-Id,0}', '') aggregate, coalesce(aggregate, event_id) lane
		WHERE consumer = $1 AND attempts < 0 AND lane <> ALL ($2::text[]) AND (stream = $3 OR subject ~ $4)
		ORDER BY stream_sequence LIMIT 1000`
	retryTake    = `UPDATE inbox_dead SET attempts = -attempts WHERE consumer = $1 AND event_id = $2 AND attempts < 0`
	retryRestore = `UPDATE inbox_dead SET attempts = -attempts WHERE consumer = $1 AND event_id = $2 AND attempts > 0`
	retryFailed  = `UPDATE inbox_dead d SET failed_at = now(),
		reason = CASE WHEN ` + inboxrow.IsNote + ` THEN '` + inboxrow.NoteMark + `' ELSE '' END || $3 WHERE consumer = $1 AND event_id = $2`
)

// AskRetry asks the service to handle a dead event once more: a process in [Run] does so within seconds, as by [Retry].
// If that fails, the event stays dead, with the new reason. The error wraps ErrNotDead if there is no such event.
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

// AskRetryAll is [AskRetry] for all dead events of a consumer, in one statement, and returns their number. If each is
// not nil, it gets their ids before the commit, and its error withdraws all requests.
func AskRetryAll(
	ctx context.Context, db DB, consumer string, each func(eventID string) error,
) (asked int64, err error) {
	if each == nil {
		each = func(string) error { return nil }
	}
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		rows, err := tx.Query(ctx, retryAskAll+` RETURNING event_id`, consumer)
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

// retrier serves retry requests in stream order, one after the other, so that a crash uses up a single request. It
// leaves a slow retry running and goes on with other aggregates. Only the goroutine of serveRetries uses slow.
type retrier struct {
	*runner
	slow     map[string]bool // the lanes of the retries that it has left running
	finished chan string     // lanes of slow; its capacity is how many may be slow
}

func (s *service) newRetrier() *retrier {
	mostSlow := max(1, s.Concurrency/2) // the other transactions are for new events
	return &retrier{
		runner:   s.newRunner(s.tableScope(), s.Log),
		slow:     map[string]bool{},
		finished: make(chan string, mostSlow),
	}
}

// retryScope selects the requests that a service serves. If its Name reads several streams, the dead letters of all are
// in one table, and a retry without the handler would use up the request of another call of Serve. The zero value
// selects all requests.
type retryScope struct {
	stream   string // each request of this stream is served, if only to say that it has no handler
	subjects string // a regular expression, for the requests of other streams
}

// request is a dead event that somebody wants to be handled once more.
type request struct {
	ID, AggregateID string
	Lane            string // its aggregate, or else its id
	Deadly          bool   // it has ended a process
}

// serveRetries handles the dead events for which somebody has asked for a retry, until ctx ends. It looks for requests
// periodically, unless another replica serves them (follows), or too many slow retries are still running. At the end it
// waits for those.
func (s *service) serveRetries(ctx context.Context) {
	r := s.newRetrier()
	context.AfterFunc(ctx, func() { close(r.ending) })
	handling, release := s.handling(ctx)
	defer release()
	for ctx.Err() == nil {
		for len(r.finished) > 0 {
			delete(r.slow, <-r.finished)
		}
		mayServe := len(r.slow) < cap(r.finished) && !s.follows.Load()
		if mayServe && r.retryPage(handling) {
			continue
		}
		select {
		case <-ctx.Done():
		case lane := <-r.finished:
			delete(r.slow, lane)
		case <-time.After(retryEvery):
		}
	}
	for range r.slow {
		<-r.finished
	}
}

// retryPage reads the first retry requests from inbox_dead and serves them in turn. It reports whether to look for more
// at once. If a retry is slow, it leaves that running and returns: the next page omits that lane.
func (r *retrier) retryPage(ctx context.Context) bool {
	requests, err := r.readRequests(ctx)
	if err != nil {
		return false // the workers tell of a database that is unreachable
	}
	for _, asked := range requests {
		served := make(chan bool, 1)
		go func() { served <- r.retryOne(ctx, asked) }()
		select {
		case goOn := <-served:
			if !goOn {
				return false
			}
		case <-time.After(retryPatience):
			r.leaveRunning(asked, served)
			return true
		}
	}
	return len(requests) > 0
}

// readRequests returns the first retry requests, without those of the lanes in r.slow. It also deletes the crash notes
// of events that have been processed since.
func (r *retrier) readRequests(ctx context.Context) (requests []request, err error) {
	statements := &pgx.Batch{}
	statements.Queue(staleNotesDelete, r.Name)
	slowLanes := slices.AppendSeq([]string{}, maps.Keys(r.slow)) // nil would be NULL, and match no request
	var scope retryScope
	if r.served != nil {
		scope = r.served.retries
	}
	statements.Queue(retryAsked, r.Name, slowLanes, scope.stream, scope.subjects).Query(func(rows pgx.Rows) (err error) {
		requests, err = pgx.CollectRows(rows, pgx.RowToStructByPos[request])
		return err
	})
	err = r.transact(ctx, statements, nil)
	return requests, err
}

// leaveRunning adds the lane of a slow retry to r.slow, and sends it to r.finished when served has the retry's result.
func (r *retrier) leaveRunning(asked request, served <-chan bool) {
	r.Log.Debug("a retry is slow, going on with other aggregates", "event_id", asked.ID)
	r.slow[asked.Lane] = true
	go func() {
		<-served
		r.finished <- asked.Lane
	}()
}

// retryOne handles a dead event once more, as requested, and reports whether to go on with the next request. It first
// removes the request in a transaction of its own, so that an event which ends the process does not end the next one
// too.
func (r *retrier) retryOne(ctx context.Context, asked request) bool {
	id := asked.ID
	if !r.takeSlot() {
		return false
	}
	defer r.freeSlot()
	leave := r.gate.enter(&pass{alone: asked.Deadly, retried: asked.AggregateID})
	defer leave()
	if ended(r.ending) {
		return false
	}
	began := time.Now()
	d := &delivery{Message: Message{ID: id}}
	taken, err := r.updateDead(ctx, retryTake, id)
	if !taken { // another process is serving the requests, or the database is unreachable
		return false
	}
	// An error here is that of the commit, so the request may be gone. The handler is not called, and the error is
	// treated like one of the retry itself: the request is put back.
	if err == nil {
		defer r.warnIfSlow(&delivery{Message: Message{ID: id, AggregateID: asked.AggregateID}}).Stop()
		err = r.handleDead(ctx, d)
	}
	return r.finishRetry(ctx, id, d, err, began)
}

// finishRetry reports the outcome of the retry of the dead event id, which has returned err. If the retry was
// interrupted through no fault of the event, it puts the request back, and the next requests are not to be served now.
func (r *retrier) finishRetry(ctx context.Context, id string, d *delivery, err error, began time.Time) (goOn bool) {
	if err == nil && d.handled {
		r.Observe(d.Message, Handled)
		r.Log.Info("a dead event was handled after all", "event_id", id)
		return true
	}
	doneByOthers := !d.handled && (err == nil || errors.Is(err, ErrNotDead))
	if doneByOthers {
		return true
	}
	if !d.buried && r.retryWasInterrupted(ctx, d, err, began) {
		r.restoreRequest(ctx, id)
		return false
	}
	// Only the table tells whether the retry has failed, because its commit may have succeeded in spite of the error.
	stillDead, unanswered := r.updateDead(ctx, retryFailed, id, reasonText(err))
	if !stillDead && unanswered == nil {
		r.Observe(d.Message, Duplicate)
		r.Log.Info("a retry has reported an error, but the event is no longer dead", "event_id", id, "reason", err)
		return true
	}
	r.Observe(d.Message, Failed)
	withAggregate(r.repeatedLog(), d.AggregateID).Error("a dead event failed once more", "event_id", id, "reason", err)
	return true
}

// handleDead is Retry with the service's handler. d has only an id, and gets the message from inbox_dead.
func (r *retrier) handleDead(ctx context.Context, d *delivery) error {
	a := &attempt{consumer: r.Name, event: d}
	err := r.transaction(ctx, func(tx pgx.Tx) error {
		return retryIn(ctx, tx, a, func(tx pgx.Tx) error { return r.call(ctx, tx, d) })
	})
	return r.conclude(ctx, a, err)
}

// retryWasInterrupted reports whether a retry has failed through no fault of its event: the service stops, the
// database was unreachable, or the connection broke before the handler was called. After a lost connection it first
// waits for the database.
func (r *retrier) retryWasInterrupted(ctx context.Context, d *delivery, err error, began time.Time) bool {
	if ctx.Err() != nil {
		return true
	}
	lost, isLost := errors.AsType[*inboxdb.LostError](err)
	if !isLost {
		return false
	}
	unreachable := r.awaitDatabase(ctx, lost, began)
	return unreachable || !d.handled
}

// restoreRequest puts the request for an interrupted retry back, also when ctx has ended.
func (r *retrier) restoreRequest(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreTimeout)
	defer cancel()
	if _, err := r.updateDead(ctx, retryRestore, id); err != nil {
		r.Log.Error("a retry was interrupted and the event stays dead: request it again; "+
			"later events of its aggregate may have been handled already", "event_id", id, "reason", err)
	}
}

// updateDead runs a statement whose first argument is the consumer. matched with an error means that the commit is in
// doubt.
func (r *retrier) updateDead(ctx context.Context, statement string, args ...any) (matched bool, err error) {
	err = r.transaction(ctx, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, statement, append([]any{r.Name}, args...)...)
		matched = tag.RowsAffected() > 0
		return err
	})
	return matched, err
}
