package relaytest_test

import (
	"context"
	"os"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/relaytest"
	"github.com/relay/relay/stream"
)

// The body of a test, whose *testing.T is t: an order writes its event, and is shipped once although the event arrives twice.
// The database has a table shipments (details jsonb).
func Example() {
	ctx, databaseURL := t.Context(), os.Getenv("DATABASE_URL")
	relay := relaytest.Start(t, pipeline.Config{DatabaseURL: databaseURL, NATS: stream.ConnConfig{URL: os.Getenv("NATS_URL")}})
	db, err := pgx.Connect(ctx, databaseURL)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close(ctx)

	// The code under test.
	placeOrder := func(ctx context.Context, tx pgx.Tx) error {
		_, err := outbox.Insert(ctx, tx, outbox.Draft{Topic: "order.placed", Payload: []byte(`{"order": 42}`)})
		return err
	}
	ship := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, "INSERT INTO shipments (details) VALUES ($1)", m.Data)
		return err
	}

	err = pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if err := placeOrder(t.Context(), tx); err != nil {
			return err
		}
		relaytest.RequireEvent(t, tx, "order.placed")
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	relaytest.DeliverTwice(t, db, ship, relay.Published(t)...)

	var shipments int
	err = db.QueryRow(ctx, "SELECT count(*) FROM shipments WHERE details ->> 'order' = '42'").Scan(&shipments)
	if err != nil || shipments != 1 {
		t.Errorf("%d shipments, want 1: %v", shipments, err)
	}
}
