// Package orders is a service that only emits events. It is an example to copy from.
package orders

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// Tables creates the service's own table.
//
//go:embed tables.sql
var Tables string

// Item is the payload of the event item.added.
type Item struct {
	Order int64 `json:"order"`
	Cents int64 `json:"cents"`
}

// Add adds an item to an order, which it creates if necessary, and emits the event with the given headers.
func Add(ctx context.Context, tx pgx.Tx, item Item, headers outbox.Carrier) error {
	// The statement locks the order's row until the commit, so the events commit in the order of their numbers.
	var number int64
	err := tx.QueryRow(ctx, `INSERT INTO orders (id, cents, events) VALUES ($1, $2, 1)
		ON CONFLICT (id) DO UPDATE SET cents = orders.cents + $2, events = orders.events + 1
		RETURNING events`, item.Order, item.Cents).Scan(&number)
	if err != nil {
		return err
	}
	payload, err := json.Marshal(item)
	if err != nil {
		return err
	}
	_, err = outbox.Insert(ctx, tx, outbox.Draft{
		Topic:       "item.added",
		AggregateID: fmt.Sprint("order-", item.Order),
		Sequence:    number,
		Headers:     headers,
		Payload:     payload,
	})
	return err
}
