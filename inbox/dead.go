package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// ErrNotDead is the error of [FindDead] and [Retry] for an event that is not in inbox_dead.
var ErrNotDead = errors.New("no such event is dead")

// DeadEvent is an event that a consumer has given up, or one that was in work when its process ended and was not handled
// since.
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
		VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9)
		ON CONFLICT (consumer, event_id) DO UPDATE SET reason = excluded.reason, attempts = excluded.attempts, failed_at = now()`
	deadSelect = `SELECT event_id, stream, stream_sequence, subject, headers, payload, reason, attempts, failed_at, consumer
		FROM inbox_dead `
	deadList = `SELECT d.* FROM (SELECT $1::text UNION SELECT DISTINCT consumer FROM inbox_dead WHERE $1 = '') c (name),
		LATERAL (` + deadSelect + `WHERE consumer = c.name ORDER BY failed_at LIMIT $2) d ORDER BY consumer, failed_at`
	deadDelete = `DELETE FROM inbox_dead WHERE consumer = $1 AND event_id = $2`
)

// bury gives an event up: it moves to inbox_dead, and JetStream does not deliver it again.
func (r *runner) bury(ctx context.Context, d *delivery, reason error) error {
	text := clean(reason.Error())
	err := r.moveToDead(ctx, d, cmp.Or(d.ID, d.name()), text)
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if ok && (strings.HasPrefix(refused.Code, "22") || strings.HasPrefix(refused.Code, "54")) {
		err = r.moveToDead(ctx, d, d.name(), text) // the database cannot hold its id or its aggregate's
	}
	if err != nil {
		return err
	}
	const longest = 200 // bytes: JetStream puts it into an advisory
	text = strings.ToValidUTF8(text[:min(len(text), longest)], "")
	_ = d.msg.TermWithReason(text) // if this is lost, the next delivery finds the event processed
	return nil
}

// moveToDead writes an event into inbox_dead and marks it as processed, so that another delivery does nothing. It also notes
// the event's number, so that the next event of the aggregate is no gap. An event that another delivery has processed
// meanwhile is not dead.
func (r *runner) moveToDead(ctx context.Context, d *delivery, id, reason string) error {
	outcome := Duplicate
	err := r.transaction(ctx, func(tx pgx.Tx) error {
		tag, err := tx.Exec(ctx, claim, r.Name, id)
		if err != nil || tag.RowsAffected() == 0 {
			return err
		}
		if id == d.ID {
			if _, err := advance(ctx, tx, r.Name, d); err != nil {
				return err
			}
		}
		outcome = DeadLettered
		return r.insertDead(ctx, tx, d, id, reason, d.attempts)
	})
	if err == nil {
		r.Observe(d.Message, outcome)
	}
	return err
}

func (r *runner) insertDead(ctx context.Context, tx pgx.Tx, d *delivery, id, reason string, attempts int) error {
	header := map[string][]string{}
	for name, values := range d.Header {
		for _, v := range values {
			header[clean(name)] = append(header[clean(name)], clean(v))
		}
	}
	data := append([]byte{}, d.Data...) // nil would be NULL
	_, err := tx.Exec(ctx, deadInsert, r.Name, id, d.Stream, d.StreamSequence, clean(d.Subject), header, data, reason, attempts)
	return err
}

// clean replaces the bytes that PostgreSQL refuses in a text.
func clean(s string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(s, "\uFFFD"), "\x00", "\uFFFD")
}

// Dead returns up to limit events that a consumer has given up, the oldest first. If consumer is "", it returns up to limit
// events of each consumer, grouped by consumer.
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

// FindDead returns one event that a consumer has given up. The error wraps ErrNotDead if there is no such event.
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

// Retry handles a dead event once more. The same transaction deletes it from inbox_dead and marks it as processed; if handle
// fails, the event stays dead. The error wraps ErrNotDead if there is no such event.
func Retry(ctx context.Context, db DB, consumer, eventID string, handle func(context.Context, pgx.Tx, Message) error) error {
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return retryIn(ctx, tx, consumer, eventID, handle) })
	if err != nil {
		return fmt.Errorf("retry event %q of consumer %q: %w", eventID, consumer, err)
	}
	return nil
}

func retryIn(ctx context.Context, tx pgx.Tx, consumer, eventID string, handle func(context.Context, pgx.Tx, Message) error) error {
	dead, err := findDead(ctx, tx, consumer, eventID, "FOR UPDATE")
	if err != nil {
		return err
	}
	if _, err := tx.Exec(ctx, claim, consumer, eventID); err != nil { // an event that was given up is claimed already
		return err
	}
	if err := handle(ctx, tx, dead.Message); err != nil {
		return err
	}
	_, err = tx.Exec(ctx, deadDelete, consumer, eventID)
	return err
}

func scanDead(row pgx.CollectableRow) (e DeadEvent, err error) {
	var id string
	err = row.Scan(&id, &e.Stream, &e.StreamSequence, &e.Subject, &e.Header, &e.Data, &e.Reason, &e.Attempts, &e.FailedAt, &e.Consumer)
	e.readHeaders()
	e.ID = id
	if e.Asked = e.Attempts < 0; e.Asked {
		e.Attempts = -1 - e.Attempts
	}
	return e, err
}
