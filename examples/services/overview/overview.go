// Package overview is a read model of two streams. It is an example to copy from.
// It emits no events, so a replay affects no other service.
package overview

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/examples/services/orders"
	"github.com/relay/relay/examples/services/payments"
	"github.com/relay/relay/inbox"
)

// Tables creates the service's own tables.
//
//go:embed tables.sql
var Tables string

// Serve consumes both streams until ctx ends, or until one of the two consumers fails.
func Serve(ctx context.Context, databaseURL, natsURL string) error {
	services := []inbox.Service{
		{Name: "overview_orders", Stream: "ORDERS", Handlers: inbox.Handlers{"orders.item.added": Ordered}},
		{Name: "overview_payments", Stream: "PAYMENTS", Handlers: inbox.Handlers{"payments.payment.captured": Paid}},
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error)
	for _, service := range services {
		service.DatabaseURL = databaseURL
		service.NATSURL = natsURL
		service.PruneOlderThan = 11 * 24 * time.Hour
		service.Config.Timeout = 30 * time.Second
		go func() { ended <- inbox.Serve(ctx, service) }()
	}
	var errs []error
	for range services {
		errs = append(errs, <-ended)
		stop()
	}
	return errors.Join(errs...)
}

// Ordered adds an item to its order's sum, unless the copy from the producer includes the item.
func Ordered(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	var item orders.Item
	if err := json.Unmarshal(m.Data, &item); err != nil {
		return errors.Join(err, inbox.ErrPermanent)
	}
	_, err := tx.Exec(ctx, `INSERT INTO ordered (order_id, cents) VALUES ($1, $2)
		ON CONFLICT (order_id) DO UPDATE SET cents = ordered.cents + $2
		WHERE ordered.copied < $3`, item.Order, item.Cents, m.Sequence)
	return err
}

// Paid adds a payment to its order's sum, unless the copy from the producer includes the payment.
func Paid(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	var payment payments.Payment
	if err := json.Unmarshal(m.Data, &payment); err != nil {
		return errors.Join(err, inbox.ErrPermanent)
	}
	_, err := tx.Exec(ctx, `INSERT INTO paid (order_id, cents) VALUES ($1, $2)
		ON CONFLICT (order_id) DO UPDATE SET cents = paid.cents + $2
		WHERE paid.copied < $3`, payment.Order, payment.Cents, payment.Number)
	return err
}
