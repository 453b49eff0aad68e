package inbox_test

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
)

// An account's events must be applied in their order, even after one has failed for good. With Hold the later ones
// wait in inbox_held until an operator retries or discards the dead letter, and other accounts go on.
func ExampleServe_hold() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	book := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, `INSERT INTO bookings (account, details) VALUES ($1, $2)`, m.AggregateID, string(m.Data))
		return err
	}
	err := inbox.Serve(ctx, inbox.Service{
		Name: "accounting", DatabaseURL: os.Getenv("DATABASE_URL"), NATSURL: os.Getenv("NATS_URL"),
		Handlers: inbox.Handlers{"outbox.order.placed": book},
		Config:   inbox.Config{Hold: true},
	})
	if err != nil {
		fmt.Println(err)
	}
}

// A read model takes up to 100 events with one statement.
func ExampleServe_batches() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	index := func(ctx context.Context, tx pgx.Tx, batch []inbox.Message) error {
		var documents []string
		for _, m := range batch {
			if m.Subject == "outbox.order.placed" { // another version of the service may have added a subject
				documents = append(documents, string(m.Data))
			}
		}
		_, err := tx.Exec(ctx, `INSERT INTO search_index (document) SELECT unnest($1::text[])`, documents)
		return err
	}
	err := inbox.Serve(ctx, inbox.Service{
		Name: "search", DatabaseURL: os.Getenv("DATABASE_URL"), NATSURL: os.Getenv("NATS_URL"),
		Subjects: []string{"outbox.order.placed"},
		Config:   inbox.Config{HandleBatch: index},
	})
	if err != nil {
		fmt.Println(err)
	}
}

// The stream keeps its messages for a week, and the outbox its rows for three days, in which they could be sent again.
// So the service deletes the ids that it recorded more than eleven days ago.
func ExampleServe_pruning() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	invoice := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, `INSERT INTO invoices (details) VALUES ($1)`, string(m.Data))
		return err
	}
	err := inbox.Serve(ctx, inbox.Service{
		Name: "invoicing", DatabaseURL: os.Getenv("DATABASE_URL"), NATSURL: os.Getenv("NATS_URL"),
		Handlers:       inbox.Handlers{"outbox.order.placed": invoice},
		PruneOlderThan: 11 * 24 * time.Hour,
	})
	if err != nil {
		fmt.Println(err)
	}
}

// A new service must not confirm last week's orders. It gets the events from its first start on, even if its JetStream
// consumer is later deleted and created again.
func ExampleServe_withoutHistory() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	confirm := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, `INSERT INTO confirmations (details) VALUES ($1)`, string(m.Data))
		return err
	}
	err := inbox.Serve(ctx, inbox.Service{
		Name: "confirming", DatabaseURL: os.Getenv("DATABASE_URL"), NATSURL: os.Getenv("NATS_URL"),
		Handlers:          inbox.Handlers{"outbox.order.placed": confirm},
		ConfigureConsumer: func(c *jetstream.ConsumerConfig) { c.DeliverPolicy = jetstream.DeliverNewPolicy },
	})
	if err != nil {
		fmt.Println(err)
	}
}
