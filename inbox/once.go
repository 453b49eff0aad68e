package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxdb"
)

// ErrArgument is the error of an empty consumer or event id.
var ErrArgument = errors.New("want a consumer and an event id")

const claim = `INSERT INTO processed_events (consumer, event_id) VALUES ($1, $2) ON CONFLICT DO NOTHING`

// Once runs effect in the transaction unless the consumer has processed the event before, and reports whether effect
// ran. The effect counts when the caller commits; ack the message after that, also if Once returned false. After an
// error roll back: then the event is not processed. An empty consumer or event id is an error: nothing could tell the
// second delivery from the first.
//
// Commit a duplicate, too. The transaction that has processed the event may not have reached the synchronous standby,
// and Once makes this commit wait for it. A rollback waits for nothing, so a failover could lose the acked event.
//
// If synchronous_commit is off, run SET LOCAL synchronous_commit = local in the transaction, or a crash of PostgreSQL
// can lose an effect after its ack.
//
// Once sees no header, so it does not renew the id of a repair's copy, as [Run] does. If you prune ids, run this in the
// transaction when Once returns false for a message with the header Relay-Repaired:
//
//	UPDATE processed_events SET processed_at = now() WHERE consumer = $1 AND event_id = $2
//
// While another transaction processes the same event, Once waits for its end. Under REPEATABLE READ and SERIALIZABLE
// the server may refuse instead (SQLSTATE 40001): roll back and try again.
func Once(
	ctx context.Context, tx pgx.Tx, consumer, eventID string, effect func(context.Context, pgx.Tx) error,
) (first bool, err error) {
	first, err = claimed(consumer, eventID, func() (int64, error) {
		tag, err := tx.Exec(ctx, claim, consumer, eventID)
		return tag.RowsAffected(), err
	})
	if err != nil {
		return false, err
	}
	if !first {
		return false, inboxdb.RequireStandby(ctx, tx)
	}
	return true, effect(ctx, tx)
}

// OnceSQL is Once for database/sql, with any driver of PostgreSQL. Here, too, commit a duplicate, and do not commit
// with synchronous_commit = off.
func OnceSQL(
	ctx context.Context, tx *sql.Tx, consumer, eventID string, effect func(context.Context, *sql.Tx) error,
) (first bool, err error) {
	first, err = claimed(consumer, eventID, func() (int64, error) {
		result, err := tx.ExecContext(ctx, claim, consumer, eventID)
		if err != nil {
			return 0, err
		}
		return result.RowsAffected()
	})
	if err != nil {
		return false, err
	}
	if !first {
		return false, inboxdb.RequireStandbySQL(ctx, tx)
	}
	return true, effect(ctx, tx)
}

// claimed checks the arguments, runs insert, and reports whether that has added a row. first is false after an error.
func claimed(consumer, eventID string, insert func() (int64, error)) (first bool, err error) {
	if consumer == "" || eventID == "" {
		return false, fmt.Errorf("consumer %q, event id %q: %w", consumer, eventID, ErrArgument)
	}
	n, err := insert()
	if err != nil {
		return false, fmt.Errorf("note event %q of consumer %q in processed_events: %w", eventID, consumer, err)
	}
	return n > 0, nil
}
