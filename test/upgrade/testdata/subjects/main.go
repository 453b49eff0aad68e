// Command subjects is a service with a handler for each of its subjects. filters_test.go compiles it against a release
// and against the working tree.
//
//	subjects DATABASE_URL NATS_URL STREAM SUBJECT...
package main

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
)

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4:]); err != nil {
		log.Fatal(err)
	}
}

func run(databaseURL, natsURL, stream string, subjects []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	handlers := inbox.Handlers{}
	for _, subject := range subjects {
		handlers[subject] = func(context.Context, pgx.Tx, inbox.Message) error { return nil }
	}
	return inbox.Serve(ctx, inbox.Service{
		Name: "shipping", DatabaseURL: databaseURL, NATSURL: natsURL, Stream: stream, Handlers: handlers,
	})
}
