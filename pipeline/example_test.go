package pipeline_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/stream"
)

// A program that creates an outbox, relays it, commits one event, and checks that the stream has it. It needs the two
// servers of the guide. Afterwards, drop its slot: relay slot drop --slot example.
func Example() {
	run := func(ctx context.Context) (err error) {
		database := os.Getenv("DATABASE_URL")
		p, err := pipeline.New(pipeline.Config{DatabaseURL: database, NATS: stream.ConnConfig{URL: os.Getenv("NATS_URL")}, Slot: "example"})
		if err != nil {
			return err
		}
		if err := p.Setup(ctx); err != nil {
			return err
		}

		ctx, stop := context.WithCancel(ctx)
		stopped := make(chan error, 1)
		go func() {
			stopped <- p.Run(ctx)
			stop() // if Run has failed, nothing must wait for it
		}()
		defer func() {
			stop() // Run stores the pending events, and returns
			err = errors.Join(err, <-stopped)
		}()

		conn, err := pgx.Connect(ctx, database)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
			// The application's own changes belong into this transaction.
			_, err := outbox.Insert(ctx, tx, outbox.Draft{Topic: "order.placed", Payload: []byte(`{"order": 42}`)})
			return err
		})
		if err != nil {
			return err
		}

		// Verify waits for pending events, but not for a relay that is slow to start.
		for {
			report, err := p.Verify(ctx, pipeline.VerifyOptions{})
			if err != nil {
				return err
			}
			if report.Count(balance.Pending) == 0 {
				fmt.Printf("rows: %d, all delivered: %t\n", report.Rows, report.Balanced())
				return nil
			}
		}
	}
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
