package inbox_test

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
)

// This is the consumer of relay's README.
func ExampleServe() {
	ctx := context.Background()
	ship := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, "INSERT INTO shipments (details) VALUES ($1)", m.Data)
		return err
	}
	err := inbox.Serve(ctx, inbox.Service{
		Name:        "shipping",
		DatabaseURL: os.Getenv("DATABASE_URL"),
		NATSURL:     os.Getenv("NATS_URL"),
		Handlers:    inbox.Handlers{"outbox.order.created": ship},
		Config:      inbox.Config{Timeout: 30 * time.Second},
	})
	if err != nil {
		log.Fatal(err)
	}
}
