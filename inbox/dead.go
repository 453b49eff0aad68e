package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/consumer/inboxrow"
)

// ErrNotDead is the error of [FindDead] and [Retry] for an event that is not in inbox_dead.
var ErrNotDead = errors.New("no such event is dead")

// DeadEvent is an event that a consumer has set aside, or one that was in work when its process ended and was not
// handled since.
type DeadEvent struct {
	Message         // its ID is the event_id of the table, as Retry takes it
	Reason   string // the last error
	Attempts int
	FailedAt time.Time
	Asked    bool   // somebody has asked for a retry, which comes soon
	Consumer string // its Config.Name
}

const (
	deadInsert = `INSERT INTO inbox_dead (consumer, event_id, stream, stream_sequence, subject, headers, payload, reason, attempts)
		VALUES ($1, $2, $3, $4, $5, $6::text::jsonb, $7, $8, $9)
		ON CONFLICT (consumer, event_id) DO UPDATE SET reason = excluded.reason, attempts = excluded.attempts, failed_at = now()`
	deadSelect = `SELECT event_id, stream, stream_sequence, subject, headers, payload, reason, attempts,
		` + inboxdb.MicrosOf + `failed_at` + inboxdb.MicrosEnd + ` AS failed_at, consumer FROM inbox_dead `
	deadList = `SELECT d.* FROM (SELECT $1::text UNION SELECT DISTINCT consumer FROM inbox_dead WHERE $1 = '') c (name),
		LATERAL (` + deadSelect + `WHERE consumer = c.name ORDER BY failed_at LIMIT $2) d ORDER BY consumer, failed_at`
	deadDelete = `DELETE FROM inbox_dead d WHERE consumer = $1 AND event_id = $2`
	claimRenew = `UPDATE processed_events SET processed_at = now() WHERE consumer = $1 AND event_id = $2
		RETURNING ` + inboxdb.MicrosOf + `processed_at::timestamptz` + inboxdb.MicrosEnd

	numberRaise = `INSERT INTO inbox_sequences AS s (consumer, aggregate_id, sequence) VALUES ($1, $2, $3)
		ON CONFLICT (consumer, aggregate_id) DO UPDATE
		SET previous = s.sequence, sequence = greatest(s.sequence, excluded.sequence), processed_at = now()`
	discardInsert = `INSERT INTO inbox_discarded (consumer, event_id, reason) VALUES ($1, $2, $3)
		ON CONFLICT (consumer, event_id) DO UPDATE SET reason = excluded.reason, discarded_at = now()`
)

// bury sets an event aside in inbox_dead. The outcome is DeadLettered, or Duplicate if the event has been processed
// after all, as by a commit that was in doubt.
//
// The dead letter normally has the event's id. If that id belongs to a different event, it gets a substitute: see
// collision.go. If the event has no id, or the database cannot store it, stream and sequence replace the id.
func (w *workers) bury(ctx context.Context, d *delivery, reason error) (Outcome, error) {
	text := reasonText(reason)
	unnamed := inboxrow.Unnamed(d.Stream, d.StreamSequence)
	outcome, err := w.moveToDead(ctx, d, cmp.Or(d.ID, unnamed), text)
	if collision, ok := errors.AsType[*collisionError](err); ok {
		d.collided = true
		outcome, err = w.moveToDead(ctx, d, collision.substitute, reasonText(collision))
	}
	if unstorable(err) {
		outcome, err = w.moveToDead(ctx, d, unnamed, text)
	}
	return outcome, err
}

// terminate tells JetStream that the event is in inbox_dead.
func (d *delivery) terminate(reason error) {
	if d.msg == nil { // it was acked when it went into inbox_held
		return
	}
	const longest = 200 // bytes: JetStream puts it into an advisory
	text := reasonText(reason)
	text = strings.ToValidUTF8(text[:min(len(text), longest)], "")
	_ = d.msg.TermWithReason(text) // if this is lost, the next delivery finds the event processed
}

// unstorable reports whether the database has refused a value, such as an id that is no text or too long for an index.
func unstorable(err error) bool {
	code := inboxdb.SQLState(err)
	const dataException, limitExceeded = "22", "54" // SQLSTATE classes
	return strings.HasPrefix(code, dataException) || strings.HasPrefix(code, limitExceeded)
}

// reasonText returns the reason of a dead letter, which must not look like that of a note.
func reasonText(reason error) string {
	text := inboxrow.Text(reason.Error())
	if strings.HasPrefix(text, inboxrow.NoteMark) {
		return "error: " + text
	}
	return text
}

// moveToDead writes an event into inbox_dead under id, and claims that id, so that another delivery does nothing. Under
// the event's own id the claim also records its number, so that the aggregate's next event is no gap. The same
// transaction removes the event from inbox_held, if it comes from there. If the id has a claim already, the event
// counts as a duplicate, and is not dead.
//
// id is the event's own, or a substitute where that cannot be used: see bury.
func (w *workers) moveToDead(ctx context.Context, d *delivery, id, reason string) (Outcome, error) {
	toClaim := d
	if id != d.ID {
		toClaim = &delivery{Message: Message{ID: id}}
	}
	outcome := Duplicate
	opening := &pgx.Batch{}
	claimed := w.queueClaim(opening, []*delivery{toClaim})
	w.queueRenewal(opening, []*delivery{d})
	w.queueRelease(opening, []*delivery{d})
	err := w.transact(ctx, opening, func(tx pgx.Tx) error {
		fresh, err := claimed.fresh(ctx, tx)
		if err != nil || len(fresh) == 0 {
			return err
		}
		outcome = DeadLettered
		_, err = tx.Exec(ctx, deadInsert, deadRow(w.Name, d, id, reason, d.attempts)...)
		return err
	})
	return outcome, err
}

// deadRow returns the arguments of deadInsert.
func deadRow(consumer string, d *delivery, id, reason string, attempts int) []any {
	data := append([]byte{}, d.Data...) // nil would be NULL
	return []any{
		consumer, id, d.Stream, d.StreamSequence, inboxrow.Text(d.Subject), inboxrow.Headers(d.Header), data,
		reason, attempts,
	}
}

// Dead returns up to limit events that a consumer has set aside, the oldest first. If consumer is "", it returns up to
// limit events of each consumer, grouped by consumer.
func Dead(ctx context.Context, db DB, consumer string, limit int) (all []DeadEvent, err error) {
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		rows, err := tx.Query(ctx, deadList, consumer, limit)
		if err != nil {
			return err
		}
		all, err = pgx.CollectRows(rows, scanDead)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("read inbox_dead: %w", err)
	}
	return all, nil
}

// FindDead returns one event that a consumer has set aside. The error wraps ErrNotDead if there is no such event.
func FindDead(ctx context.Context, db DB, consumer, eventID string) (e DeadEvent, err error) {
	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		e, err = findDead(ctx, tx, consumer, eventID, "")
		return err
	})
	if err != nil {
		return e, fmt.Errorf("look for event %q of consumer %q in inbox_dead: %w", eventID, consumer, err)
	}
	return e, nil
}

// findDead reads an event's row of inbox_dead, or returns ErrNotDead. lock is a locking clause of SQL, or empty.
func findDead(ctx context.Context, tx pgx.Tx, consumer, eventID, lock string) (e DeadEvent, err error) {
	rows, err := tx.Query(ctx, deadSelect+`WHERE consumer = $1 AND event_id = $2 `+lock, consumer, eventID)
	if err != nil {
		return e, err
	}
	e, err = pgx.CollectExactlyOneRow(rows, scanDead)
	if errors.Is(err, pgx.ErrNoRows) {
		err = ErrNotDead
	}
	return e, err
}

// Retry handles a dead event once more. The same transaction deletes it from inbox_dead and marks it as processed; if
// handle fails, the event stays dead. The error wraps ErrNotDead if there is no such event, or if it has had its
// effect.
//
// A commit can succeed and still report an error. Retry then returns that error, and the event is no longer dead.
//
// handle must not commit. If it does and then fails, Retry writes the dead letter again; should that fail too, the
// error says so, and the event counts as handled.
func Retry(
	ctx context.Context, db DB, consumer, eventID string, handle func(context.Context, pgx.Tx, Message) error,
) error {
	d := &delivery{Message: Message{ID: eventID}}
	a := &attempt{consumer: consumer, event: d}
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		return retryIn(ctx, tx, a, func(tx pgx.Tx) error {
			d.handled = true
			return handle(ctx, tx, d.Message)
		})
	})
	if a.unclear(err) {
		err = settleRetry(ctx, db, a, err)
	}
	if err == nil && !d.handled { // only after the commit, which has deleted the event's stale note
		err = ErrNotDead
	}
	if err != nil {
		return fmt.Errorf("retry event %q of consumer %q: %w", eventID, consumer, err)
	}
	return nil
}

// settleRetry returns the result of an unclear attempt whose transaction has returned err. It also works when ctx has
// ended, because a handler's commit has deleted the only copy of the event.
func settleRetry(ctx context.Context, db DB, a *attempt, err error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), questionTimeout)
	defer cancel()
	unanswered := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return a.settle(ctx, tx, err) })
	if unanswered != nil {
		return fmt.Errorf("%w; if the handler has committed, the event is no longer dead, because the database did not answer: %w", err, unanswered)
	}
	return a.result(err)
}

// retryIn takes an event out of inbox_dead and calls handle for it, both in tx. a.event has only an id, and gets the
// rest from its row. If the event has had its effect already, only the row is deleted.
func retryIn(ctx context.Context, tx pgx.Tx, a *attempt, handle func(pgx.Tx) error) error {
	dead, open, err := takeDead(ctx, tx, a.consumer, a.event.ID)
	if err != nil || !open {
		return err
	}
	a.event.Message = dead.Message
	// If the handler commits and then fails, the new dead letter adds this attempt to the count. But a retry that was
	// requested has been counted already, when its request was taken; see retryTake.
	a.event.attempts = max(0, dead.Attempts-1)
	// The claim gets this transaction's time, by which settle can tell whether the handler has committed it.
	if err := tx.QueryRow(ctx, claimRenew, a.consumer, dead.ID).Scan(inboxdb.IntoTime(&a.claimedAt)); err != nil {
		return err
	}
	originals := keepOriginals(a.event)
	defer originals.release()
	defer originals.restore(a.event)
	return a.call(ctx, tx, handle)
}

// takeDead claims an event and deletes its row from inbox_dead. open reports whether the event is still without its
// effect.
//
// The row is either a dead letter or a note (see crash_suspects.go). A dead letter is always open, although it has had
// a claim since it was set aside. A note has no claim of its own, so an earlier claim means that the event has had its
// effect.
func takeDead(ctx context.Context, tx pgx.Tx, consumer, eventID string) (dead DeadEvent, open bool, err error) {
	inserted, err := tx.Exec(ctx, claim, consumer, eventID) // before the row is locked, as in every other transaction
	if err != nil {
		return dead, false, err
	}
	if dead, err = findDead(ctx, tx, consumer, eventID, "FOR UPDATE"); err != nil {
		return dead, false, err
	}
	var isNote bool
	err = tx.QueryRow(ctx, deadDelete+` RETURNING `+inboxrow.IsNote, consumer, eventID).Scan(&isNote)
	if err != nil || !isNote {
		return dead, true, err
	}
	if claimedBefore := inserted.RowsAffected() == 0; claimedBefore {
		return dead, false, nil
	}
	if dead.numbered() { // so that the aggregate's next event is no gap
		_, err = tx.Exec(ctx, numberRaise, consumer, dead.AggregateID, dead.Sequence)
	}
	return dead, true, err
}

// Discard discards a dead event for good: it never has an effect, and the events that are held behind it are handled.
// Its id and its last error stay in inbox_discarded. The error wraps ErrNotDead if there is no such event.
func Discard(ctx context.Context, db DB, consumer, eventID string) error {
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		dead, open, err := takeDead(ctx, tx, consumer, eventID)
		if err != nil || !open {
			return err
		}
		_, err = tx.Exec(ctx, discardInsert, consumer, eventID, dead.Reason)
		return err
	})
	if err != nil {
		return fmt.Errorf("discard event %q of consumer %q: %w", eventID, consumer, err)
	}
	return nil
}

func scanDead(row pgx.CollectableRow) (e DeadEvent, err error) {
	var id string
	err = row.Scan(&id, &e.Stream, &e.StreamSequence, &e.Subject, &e.Header, &e.Data,
		&e.Reason, &e.Attempts, inboxdb.IntoTime(&e.FailedAt), &e.Consumer)
	e.readHeaders()
	e.ID = id // the row's id can differ from the header; see bury
	// A request for a retry is stored as a negative number of attempts; see retryAsk.
	e.Asked = e.Attempts < 0
	if e.Asked {
		e.Attempts = -1 - e.Attempts
	}
	return e, err
}
