package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
)

// mail handles a message. It commits first, then acks: a consumer that dies in between gets the message again, and does
// nothing.
func mail(ctx context.Context, conn *pgx.Conn, m jetstream.Msg) error {
	id := m.Headers().Get(jetstream.MsgIDHeader)
	err := pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		ran, err := inbox.Once(ctx, tx, "mail", id, func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, `INSERT INTO mails (text) VALUES ($1)`, string(m.Data()))
			return err
		})
		if err != nil || ran || m.Headers().Get(outbox.HeaderRepaired) == "" {
			return err
		}
		// A repair's copy stays in the stream for a whole max age, so its id must not be pruned before then.
		_, err = tx.Exec(ctx, `UPDATE processed_events SET processed_at = now() WHERE consumer = 'mail' AND event_id = $1`, id)
		return err
	})
	if err != nil {
		return err
	}
	return m.DoubleAck(ctx)
}

// A consumer without a runner.
func ExampleOnce() {
	ctx := context.Background()
	conn, err := pgx.Connect(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer conn.Close(ctx)
	nc, err := nats.Connect(os.Getenv("NATS_URL"))
	if err != nil {
		panic(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		panic(err)
	}
	consumer, err := js.Consumer(ctx, "OUTBOX", "mail")
	if errors.Is(err, jetstream.ErrConsumerNotFound) { // an existing one keeps its settings
		consumer, err = js.CreateConsumer(ctx, "OUTBOX", jetstream.ConsumerConfig{
			Durable: "mail", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 1, // one at a time: in order
		})
	}
	if err != nil {
		panic(err)
	}
	messages, err := consumer.Fetch(10, jetstream.FetchMaxWait(time.Second))
	if err != nil {
		panic(err)
	}
	for m := range messages.Messages() {
		if err := mail(ctx, conn, m); err != nil {
			fmt.Println(err, m.NakWithDelay(time.Second))
		}
	}
}
