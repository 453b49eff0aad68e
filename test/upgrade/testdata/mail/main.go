// Command mail is a service that starts without history. The tests in rollout_test.go compile it against a release and
// against the working tree.
//
//	mail DATABASE_URL NATS_URL STREAM SUBJECT LABEL
package main

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
)

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]); err != nil {
		log.Fatal(err)
	}
}

func run(databaseURL, natsURL, stream, subject, label string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	send := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, `INSERT INTO effects (aggregate_id, sequence, replica) VALUES ($1, $2, $3)`, m.AggregateID, m.Sequence, label)
		return err
	}
	return inbox.Serve(ctx, inbox.Service{
		Name: "mail", DatabaseURL: databaseURL, NATSURL: natsURL, Stream: stream, Handlers: inbox.Handlers{subject: send},
		ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.DeliverPolicy = jetstream.DeliverNewPolicy },
	})
}
