package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
)

// bill handles a message in a transaction of database/sql. It commits first, then acks.
func bill(ctx context.Context, db *sql.DB, m jetstream.Msg) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // does nothing after the commit
	id := m.Headers().Get(jetstream.MsgIDHeader)
	ran, err := inbox.OnceSQL(ctx, tx, "billing", id, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, `INSERT INTO bills (text) VALUES ($1)`, string(m.Data()))
		return err
	})
	if err != nil {
		return err
	}
	// A repair's copy stays in the stream for a whole max age, so its id must not be pruned before then.
	if !ran && m.Headers().Get(outbox.HeaderRepaired) != "" {
		const renewal = `UPDATE processed_events SET processed_at = now() WHERE consumer = 'billing' AND event_id = $1`
		if _, err := tx.ExecContext(ctx, renewal, id); err != nil {
			return err
		}
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	return m.DoubleAck(ctx)
}

// A consumer for a service on database/sql, with any driver.
func ExampleOnceSQL() {
	ctx := context.Background()
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer db.Close()
	nc, err := nats.Connect(os.Getenv("NATS_URL"))
	if err != nil {
		panic(err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		panic(err)
	}
	consumer, err := js.Consumer(ctx, "OUTBOX", "billing")
	if errors.Is(err, jetstream.ErrConsumerNotFound) { // an existing one keeps its settings
		consumer, err = js.CreateConsumer(ctx, "OUTBOX", jetstream.ConsumerConfig{
			Durable: "billing", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 1, // one at a time: in order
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
		if err := bill(ctx, db, m); err != nil {
			fmt.Println(err, m.NakWithDelay(time.Second))
		}
	}
}
