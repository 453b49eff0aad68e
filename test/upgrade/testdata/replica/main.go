// Command replica is a service with Hold and partitions, as it was written for release 0.4.0. TestRollout compiles it against that
// release and against the working tree.
//
//	replica DATABASE_URL NATS_URL STREAM SUBJECT LABEL
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/signal"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
)

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5]); err != nil {
		log.Fatal(err)
	}
}

func run(databaseURL, natsURL, name, subject, label string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	db, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()
	nc, err := nats.Connect(natsURL)
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	stream, err := js.Stream(ctx, name)
	if err != nil {
		return err
	}
	partitions, err := inbox.CreatePartitions(ctx, stream, inbox.ConsumerConfig("service"), subject)
	if err != nil {
		return err
	}
	handle := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		tag, err := tx.Exec(ctx, `INSERT INTO effects (aggregate_id, sequence, replica) SELECT $1, $2, $3
			WHERE NOT EXISTS (SELECT FROM refused WHERE event_id = $4)`, m.AggregateID, m.Sequence, label, m.ID)
		if err == nil && tag.RowsAffected() == 0 {
			return errors.Join(errors.New("refused"), inbox.ErrPermanent)
		}
		return err
	}
	return inbox.Run(ctx, inbox.Config{Partitions: partitions, Stream: stream, DB: db, Name: "service", Hold: true, Concurrency: 2, Batch: 5, Handle: handle})
}
