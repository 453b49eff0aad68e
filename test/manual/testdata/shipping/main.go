// Command shipping is a service on inbox.Serve. TestDeployments compiles it against the working tree and release 0.7.0,
// and with the tag subjects against release 0.6.0.
//
//	shipping DATABASE_URL NATS_URL PRUNE_OLDER_THAN LABEL SUBJECT...
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
)

type handler = func(context.Context, pgx.Tx, inbox.Message) error

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5:]); err != nil {
		log.Fatal(err)
	}
}

func run(databaseURL, natsURL, pruneOlderThan, label string, subjects []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	age, err := time.ParseDuration(pruneOlderThan)
	if err != nil {
		return err
	}
	// Like the README's handler, these do not look at the subject.
	into := func(table string) handler {
		return func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			_, err := tx.Exec(ctx, `INSERT INTO `+table+` (order_id, replica) VALUES ($1, $2)`, m.AggregateID, label)
			return err
		}
	}
	service := inbox.Service{Name: "shipping", DatabaseURL: databaseURL, NATSURL: natsURL, PruneOlderThan: age}
	service.ConfigureConsumer = func(c *jetstream.ConsumerConfig) {
		c.MaxAckPending = 50 // an aborted rollout fills it soon
	}
	subscribe(&service, subjects, map[string]handler{"outbox.order.placed": into("shipments"), "outbox.order.cancelled": into("refunds")})
	return inbox.Serve(ctx, service)
}
