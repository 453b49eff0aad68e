package integrations

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
)

// Serve ships orders until ctx ends. [Consume] shows a consumer on connections of your own.
func Serve(ctx context.Context, databaseURL, natsURL string) error {
	return inbox.Serve(ctx, inbox.Service{
		Name: "shipping", DatabaseURL: databaseURL, NATSURL: natsURL,
		Handlers: inbox.Handlers{"outbox.order.placed": Ship, "outbox.order.cancelled": Cancel},
		Config:   inbox.Config{Timeout: 30 * time.Second},
	})
}

// Cancel takes a shipment back, and writes a follow-up event, which commits together with the effect.
func Cancel(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	var order Order
	if err := json.Unmarshal(m.Data, &order); err != nil {
		return errors.Join(err, inbox.ErrPermanent)
	}
	if _, err := tx.Exec(ctx, `DELETE FROM shipments WHERE order_id = $1`, order.ID); err != nil {
		return err
	}
	_, err := outbox.Insert(ctx, tx, outbox.Draft{
		Topic: "shipment.cancelled", AggregateID: m.AggregateID, Payload: m.Data,
	})
	return err
}

// Secure prepares a service for a NATS server with a private CA and passwords.
func Secure(service *inbox.Service, caFile, password string) {
	service.NATSOptions = []nats.Option{nats.RootCAs(caFile), nats.UserInfo("shipping", password)}
}

// WithoutHistory makes a service begin with the events that follow its first start.
func WithoutHistory(service *inbox.Service) {
	service.ConfigureConsumer = func(c *jetstream.ConsumerConfig) { c.DeliverPolicy = jetstream.DeliverNewPolicy }
}

// ServePartitions is one replica of a service whose replicas share the partitions.
func ServePartitions(ctx context.Context, service inbox.Service) error {
	service.Handlers = inbox.Handlers{"outbox.{partition:16}.order.placed": Ship}
	return inbox.Serve(ctx, service)
}
