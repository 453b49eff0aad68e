// Package payments is a service that handles events, and emits follow-up events through an outbox of its own.
// It is an example to copy from. Never replay it: it would emit each follow-up event again, under a new id.
package payments

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/examples/services/orders"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
)

// Tables creates the service's own table.
//
//go:embed tables.sql
var Tables string

// Payment is the payload of the event payment.captured.
type Payment struct {
	Order int64 `json:"order"`
	Cents int64 `json:"cents"`

	// Number counts the order's payments, for consumers that start from a copy. It is not the event's sequence,
	// because the service orders numbers this aggregate.
	Number int64 `json:"number"`
}

// Serve charges the items of all orders until ctx ends.
func Serve(ctx context.Context, databaseURL, natsURL string) error {
	return inbox.Serve(ctx, inbox.Service{
		Name:           "payments",
		Stream:         "ORDERS",
		Handlers:       inbox.Handlers{"orders.item.added": Charge},
		DatabaseURL:    databaseURL,
		NATSURL:        natsURL,
		PruneOlderThan: 11 * 24 * time.Hour,
		Config:         inbox.Config{Timeout: 30 * time.Second},
	})
}

// Charge records the payment for an item, and emits the follow-up event in the same transaction.
func Charge(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	var item orders.Item
	if err := json.Unmarshal(m.Data, &item); err != nil {
		return errors.Join(err, inbox.ErrPermanent)
	}
	payment := Payment{Order: item.Order, Cents: item.Cents}
	err := tx.QueryRow(ctx, `INSERT INTO payments (order_id, cents, events) VALUES ($1, $2, 1)
		ON CONFLICT (order_id) DO UPDATE SET cents = payments.cents + $2, events = payments.events + 1
		RETURNING events`, item.Order, item.Cents).Scan(&payment.Number)
	if err != nil {
		return err
	}
	payload, err := json.Marshal(payment)
	if err != nil {
		return err
	}
	return followUp(ctx, tx, m, payload)
}

// followUp emits payment.captured for the aggregate of m. It copies only chosen headers, because m also has the
// headers of relay and NATS, which an event may not set.
func followUp(ctx context.Context, tx pgx.Tx, m inbox.Message, payload []byte) error {
	headers := outbox.Carrier{}
	for _, name := range []string{"Correlation-Id", "traceparent", "tracestate"} {
		if value := m.Carrier().Get(name); value != "" {
			headers[name] = value
		}
	}
	_, err := outbox.Insert(ctx, tx, outbox.Draft{
		Topic: "payment.captured", AggregateID: m.AggregateID, Headers: headers, Payload: payload,
	})
	return err
}
