// Package shipping is a service that ships orders. It is an example to copy from, for the consuming
// side of the transactional outbox.
//
// If the service dies before the commit, nothing has changed, and the event is delivered again. If it dies after the
// commit, the event's id is in processed_events, and the next delivery is only acked.
package shipping

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/examples/orders/order"
	"github.com/relay/relay/inbox"
)

// Name is the name of the consumer, in JetStream and in the inbox's tables.
const Name = "shipping"

// Tables creates the service's own table; `relay outbox ddl --inbox` prints those of the inbox. order_id is not unique,
// so that the demo would notice an order that is shipped twice.
const Tables = `CREATE TABLE IF NOT EXISTS shipments (
	n        bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
	consumer text   NOT NULL,
	order_id uuid   NOT NULL,
	customer text   NOT NULL DEFAULT '',
	cents    bigint NOT NULL DEFAULT 0
)`

// Serve ships orders until ctx ends. It handles several orders at the same time, but the events of one order one after the other.
func Serve(ctx context.Context, databaseURL, natsURL, stream string) error {
	return inbox.Serve(ctx, inbox.Service{
		Name: Name, DatabaseURL: databaseURL, NATSURL: natsURL, Stream: stream,
		// The first token is that of relay's --subject, "outbox" by default.
		Handlers: inbox.Handlers{"*." + order.Placed: ship, "*." + order.Cancelled: cancel},
		Config:   inbox.Config{RefuseGaps: true}, // do not handle an event while an earlier event of the same order is missing
	})
}

// Consume is [Serve] for a caller that has connections of its own.
func Consume(ctx context.Context, db inbox.DB, consumer jetstream.Consumer) error {
	return inbox.Run(ctx, inbox.Config{Consumer: consumer, DB: db, Name: Name, Handle: handle, RefuseGaps: true})
}

// errUnknown means that this version of the service does not know the kind of event. The inbox retries the event,
// because a newer version may start soon, and finally keeps it in inbox_dead.
var errUnknown = errors.New("unknown kind of event")

// handle chooses the handler for inbox.Run, which takes only one.
func handle(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	switch {
	case strings.HasSuffix(m.Subject, order.Placed):
		return ship(ctx, tx, m)
	case strings.HasSuffix(m.Subject, order.Cancelled):
		return cancel(ctx, tx, m)
	}
	return fmt.Errorf("subject %s: %w", m.Subject, errUnknown)
}

// ship records a shipment, in the transaction that marks the event as processed.
func ship(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	o, err := orderOf(m)
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, `INSERT INTO shipments (consumer, order_id, customer, cents) VALUES ($1, $2, $3, $4)`,
		Name, o.ID.String(), o.Customer, o.Cents)
	return err
}

func cancel(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	o, err := orderOf(m)
	if err != nil {
		return err
	}
	_, err = tx.Exec(ctx, `DELETE FROM shipments WHERE consumer = $1 AND order_id = $2`, Name, o.ID.String())
	return err
}

func orderOf(m inbox.Message) (o order.Order, err error) {
	if err := json.Unmarshal(m.Data, &o); err != nil {
		return o, fmt.Errorf("read the order: %w: %w", err, inbox.ErrPermanent)
	}
	return o, nil
}
