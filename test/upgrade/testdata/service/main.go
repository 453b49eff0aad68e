// Command service is an application as it was written for the first release. TestUpgrade compiles it against each release
// and against the working tree.
//
//	service DATABASE_URL NATS_URL STREAM tables | write ID TOPIC | consume TOPIC_TO_REFUSE
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
)

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4:]); err != nil {
		log.Fatal(err)
	}
}

func run(databaseURL, natsURL, stream string, args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	db, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()
	switch args[0] {
	case "tables":
		_, err := db.Exec(ctx, inbox.DDL()+`; CREATE TABLE effects (event_id text)`)
		return err
	case "write":
		return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
			_, err := outbox.Insert(ctx, tx, outbox.Draft{ID: args[1], Topic: args[2], Payload: []byte(`{}`), AggregateID: args[1], Sequence: 1})
			return err
		})
	}
	nc, err := nats.Connect(natsURL)
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	consumer, err := js.CreateOrUpdateConsumer(ctx, stream, inbox.ConsumerConfig("service"))
	if err != nil {
		return err
	}
	handle := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		if strings.HasSuffix(m.Subject, "."+args[1]) {
			return inbox.ErrPermanent
		}
		_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1)`, m.ID)
		return err
	}
	return inbox.Run(ctx, inbox.Config{Consumer: consumer, DB: db, Name: "service", Handle: handle})
}
