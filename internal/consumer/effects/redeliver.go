package effects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

var errOtherEvent = errors.New("a second read found another event there: the stream has gone back meanwhile, or its replicas differ")

// redeliver copies messages into inbox_dead, where the running service finds them. Unlike a reset of the JetStream
// consumer, that works with every server and start position, and cannot reach an event whose record was pruned.
func (b *Balance) redeliver(ctx context.Context, reader *stream.Reader, db *Database, lost []stream.Message) error {
	if len(lost) == 0 {
		return nil
	}
	var copied uint64
	err := pgx.BeginFunc(ctx, db.conn, func(tx pgx.Tx) error {
		for i := range lost {
			rows, err := b.copyToDead(ctx, reader, db, tx, &lost[i])
			if err != nil {
				return fmt.Errorf("message %d: %w", lost[i].Sequence, err)
			}
			copied += rows
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("redeliver to consumer %q, after %d events: %w", b.Name, b.Redelivered, err)
	}
	b.Redelivered += copied
	return nil
}

// copyToDead copies one message of the stream into inbox_dead, in tx, and returns the number of rows written. The
// scan has read only the headers of the lost message, so it is read again. It fails if that sequence has another
// event by now, as it can on another replica or after the stream has gone back.
func (b *Balance) copyToDead(
	ctx context.Context, reader *stream.Reader, db *Database, tx pgx.Tx, lost *stream.Message,
) (uint64, error) {
	m, err := reader.At(ctx, lost.Sequence)
	if err != nil {
		return 0, err
	}
	if m.EventID != lost.EventID {
		return 0, errOtherEvent
	}
	number, _ := strconv.ParseInt(m.Header.Get(outbox.HeaderSequence), 10, 64) // malformed: none
	id := cmp.Or(plainID(&m), db.unnamedID(&m))
	payload := append([]byte{}, m.Payload...) // nil would be NULL
	tag, err := tx.Exec(ctx, requeueInsert, b.Name, id, db.stream, m.Sequence, inboxrow.Text(m.Subject),
		inboxrow.Headers(m.Header), payload, inboxrow.Text(m.AggregateID), number)
	if err != nil {
		return 0, err
	}
	return uint64(tag.RowsAffected()), nil
}
