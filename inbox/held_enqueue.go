package inbox

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

// Held events are acked and not claimed. One replica loads the queues that are due, and handles them like deliveries.
// Whether an aggregate is held is read in the transaction of the effect, so it does not matter which replica believes
// to be in charge.

// heldError has the aggregates of a batch whose events must wait in inbox_held.
type heldError map[string]bool

func (heldError) Error() string { return "an earlier event of the aggregate is held or dead" }

// The conditions are about the aggregate of the row e. The indexes have only the beginning of an aggregate's id, which
// can be of any length; aggregates that share it are held together. LIMIT keeps PostgreSQL from reading a whole table
// for one row, and EXISTS, which it evaluates once, saves the look-ups while nothing is held.
//
// In SQL_ASCII that beginning is 200 bytes, and a character that is split there stalls the held events.
const (
	hasQueue = `EXISTS (SELECT FROM inbox_held WHERE consumer = $1)
		AND (SELECT true FROM inbox_held h WHERE h.consumer = $1 AND h.aggregate_id = left(e.aggregate_id, 200) LIMIT 1) IS TRUE`
	hasDead = `(SELECT true FROM inbox_dead d WHERE d.consumer = $1
		AND left(d.headers #>> '{Relay-Aggregate-Id,0}', 200) = left(e.aggregate_id, 200) AND NOT ` + inboxrow.IsNote + ` LIMIT 1) IS TRUE`
)

const (
	heldInsert = `INSERT INTO inbox_held (consumer, aggregate_id, event_id, stream, stream_sequence, subject, headers, payload, attempts, due_at)
		VALUES ($1, left($2, 200), $3, $4, $5, $6, $7::text::jsonb, $8, $9, now() + make_interval(secs => $10)) ON CONFLICT DO NOTHING`
	heldPutBack = `UPDATE inbox_held SET loads = 0, attempts = greatest(attempts, $4), due_at = now() + make_interval(secs => $5)
		WHERE consumer = $1 AND aggregate_id = $2 AND place = $3`
	heldDelete = `DELETE FROM inbox_held WHERE consumer = $1 AND aggregate_id = $2 AND place = $3`
)

// queueHeldCheck adds the query for the held aggregates of a batch: those whose events must wait behind a queue in
// inbox_held or, with Hold, behind a dead letter. Events that come from inbox_held wait only behind a dead letter, with
// or without Hold. It returns an empty set, which is filled when the statements run, or nil if no aggregate can be
// held.
//
// The query must be a statement after the claim: the claim may have waited for the transaction that set an earlier
// event aside, and only a new snapshot shows that.
func (s *service) queueHeldCheck(statements *pgx.Batch, batch []*delivery) heldError {
	ordered := slices.DeleteFunc(slices.Clone(batch), func(d *delivery) bool { return d.AggregateID == "" })
	if !s.extended || len(ordered) == 0 {
		return nil
	}
	condition := hasQueue
	switch {
	case batch[0].fromHeld(): // the events are the front of their queues, so only a dead letter holds them
		condition = hasDead
	case s.Hold:
		condition = hasQueue + " OR " + hasDead
	}
	held := heldError{}
	from := rowsOf(s.Name, len(ordered))
	addColumn(from, "aggregate_id", "text", ordered, func(d *delivery) string { return inboxrow.Text(d.AggregateID) })
	query := `SELECT aggregate_id FROM ` + from.sql() + ` WHERE ` + condition
	statements.Queue(query, from.args...).Query(func(rows pgx.Rows) error {
		found, err := pgx.CollectRows(rows, pgx.RowTo[string])
		for _, d := range ordered {
			if len(found) > 0 && slices.Contains(found, inboxrow.Text(d.AggregateID)) {
				held[d.AggregateID] = true
			}
		}
		return err
	})
	return held
}

// queueRelease adds the deletion of the events that come from inbox_held.
func (s *service) queueRelease(statements *pgx.Batch, batch []*delivery) {
	for _, d := range batch {
		if d.fromHeld() {
			statements.Queue(heldDelete, s.Name, d.lane, d.place)
		}
	}
}

// waitsInTable reports whether an event that has failed waits for its next attempt in inbox_held, rather than in
// memory.
func (s *service) waitsInTable(d *delivery) bool {
	holdable := d.AggregateID != "" && storableID(d.ID)
	return d.fromHeld() || s.Hold && holdable
}

// storableID reports whether inbox_held can take an id. An event with any other is never handled; it stays in memory
// until it is dead.
func storableID(id string) bool {
	const longest = 2000 // bytes, which fit into an entry of a B-tree
	return id != "" && len(id) <= longest && inboxrow.Text(id) == id
}

// hold moves the front of a lane to inbox_held, with the events behind it, and acks them. pause is the time until the
// front's next attempt, and 0 if the front has not failed itself, but waits behind another event. Events that do not
// get into the table stay in the lane, and are tried again.
func (w *workers) hold(ctx context.Context, front *delivery, pause time.Duration) {
	events, rest := splitAtUnstorable(w.lanes.takeRest(front))
	if err := w.storeHeld(ctx, events, pause); err != nil {
		pause = max(pause, w.nextPause(front))
		w.failureLog(front, err).Warn("events could not be moved to inbox_held, trying again", "reason", err, "pause", pause)
		w.lanes.retry(front, pause)
		return
	}
	for _, d := range events {
		observedAsFailed := d == front && pause != 0 // by retryLater
		if !d.fromHeld() && !observedAsFailed {
			w.Observe(d.Message, Held)
		}
	}
	w.origin.ack(ctx, events)
	w.lanes.done(events...)
	if len(rest) > 0 {
		w.lanes.retry(rest[0], 0)
	}
	w.wakeHeld()
}

// storeHeld commits the events of one lane to inbox_held. The first one keeps its attempts, and is due after pause.
func (w *workers) storeHeld(ctx context.Context, events []*delivery, pause time.Duration) error {
	statements := &pgx.Batch{}
	w.queueHold(statements, events[0], events[0].attempts, pause)
	wrote := false // an earlier delivery may have stored the events already
	statements.QueuedQueries[0].Exec(func(tag pgconn.CommandTag) error {
		wrote = tag.RowsAffected() > 0
		return nil
	})
	for _, d := range events[1:] {
		w.queueHold(statements, d, 0, 0)
	}
	return w.transact(ctx, statements, func(tx pgx.Tx) error {
		if wrote {
			return nil
		}
		return inboxdb.RequireStandby(ctx, tx)
	})
}

// splitAtUnstorable splits a lane before the first event after its front whose id inbox_held cannot take. The events
// after that one stay in memory with it, so that they do not overtake it.
func splitAtUnstorable(queue []*delivery) (storable, rest []*delivery) {
	for i := 1; i < len(queue); i++ {
		if !storableID(queue[i].ID) {
			return queue[:i], queue[i:]
		}
	}
	return queue, nil
}

// queueHold adds the statement that inserts an event into inbox_held, or updates its row if it comes from there.
func (s *service) queueHold(statements *pgx.Batch, d *delivery, attempts int, dueIn time.Duration) {
	if d.fromHeld() {
		statements.Queue(heldPutBack, s.Name, d.lane, d.place, attempts, dueIn.Seconds())
		return
	}
	data := append([]byte{}, d.Data...) // nil would be NULL
	statements.Queue(heldInsert, s.Name, inboxrow.Text(d.AggregateID), d.ID, d.Stream, d.StreamSequence,
		inboxrow.Text(d.Subject), inboxrow.Headers(d.Header), data, attempts, dueIn.Seconds())
}

// wakeHeld makes serveHeld look at inbox_held without waiting for heldEvery.
func (s *service) wakeHeld() {
	select {
	case s.heldWork <- struct{}{}:
	default:
	}
}
