package inbox_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
)

// A whole consumer, which runs until SIGTERM. Start as many as you like. DATABASE_URL should have
// connect_timeout=3 and target_session_attrs=read-write.
func ExampleRun() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	database, err := pgxpool.ParseConfig(os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	database.MaxConns = inbox.DefaultConcurrency + 2 // one for each transaction, and some for other work
	database.PingTimeout = 3 * time.Second
	pool, err := pgxpool.NewWithConfig(ctx, database)
	if err != nil {
		panic(err)
	}
	defer pool.Close()
	nc, err := nats.Connect(os.Getenv("NATS_URL"), nats.MaxReconnects(-1), nats.PingInterval(2*time.Second))
	if err != nil {
		panic(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		panic(err)
	}
	stream, err := js.Stream(ctx, "OUTBOX")
	if err != nil {
		panic(err)
	}
	// An existing consumer is not updated: during a rollout, an old replica would restore the old filter.
	consumer, err := stream.Consumer(ctx, "shipping")
	if errors.Is(err, jetstream.ErrConsumerNotFound) {
		config := inbox.ConsumerConfig("shipping")
		config.FilterSubject = "outbox.order.placed"
		consumer, err = stream.CreateConsumer(ctx, config)
	}
	if err != nil {
		panic(err)
	}

	err = inbox.Run(ctx, inbox.Config{
		Consumer: consumer, Stream: stream, DB: pool, Name: "shipping",
		Handle: func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			var order struct{ ID int64 }
			if err := json.Unmarshal(m.Data, &order); err != nil {
				return errors.Join(err, inbox.ErrPermanent) // no attempt will change that
			}
			_, err := tx.Exec(ctx, `INSERT INTO shipments (order_id) VALUES ($1)`, order.ID)
			return err
		},
	})
	fmt.Println(err)
}

// Retry the events that a consumer has set aside, with a corrected handler. This one also accepts an order's id as a
// string.
func ExampleRetry() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer pool.Close()
	ship := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		var order struct{ ID json.Number }
		if err := json.Unmarshal(m.Data, &order); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, `INSERT INTO shipments (order_id) VALUES ($1)`, order.ID.String())
		return err
	}

	dead, err := inbox.Dead(ctx, pool, "shipping", 100)
	if err != nil {
		panic(err)
	}
	for _, d := range dead {
		if err := inbox.Retry(ctx, pool, "shipping", d.ID, ship); err != nil {
			fmt.Println("it stays dead:", err)
		}
	}
}

// To be run each night. The stream keeps its messages for a week, and the outbox its rows for three days, in which they
// could be sent again. So an event that was processed eleven days ago cannot be delivered again.
func ExamplePrune() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer pool.Close()
	nc, err := nats.Connect(os.Getenv("NATS_URL"))
	if err != nil {
		panic(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		panic(err)
	}
	stream, err := js.Stream(ctx, "OUTBOX")
	if err != nil {
		panic(err)
	}
	consumer, err := stream.Consumer(ctx, "shipping")
	if err != nil {
		panic(err)
	}

	deleted, err := inbox.Prune(ctx, inbox.PruneConfig{
		DB: pool, Name: "shipping", Stream: stream, Consumer: consumer, OlderThan: 11 * 24 * time.Hour,
	})
	if err != nil {
		panic(err)
	}
	fmt.Println("deleted the ids of", deleted, "events")
}
