package integrations

import (
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/relaytest"
	"github.com/relay/relay/stream"
)

func TestAnOrderIsShippedOnce(t *testing.T) {
	db, natsURL := testServers(t) // a pool of your test database, and the URL of an empty NATS server
	relay := relaytest.Start(t, pipeline.Config{DatabaseURL: db.Config().ConnString(), NATS: stream.ConnConfig{URL: natsURL}})
	check(t, pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error {
		check(t, Place(t.Context(), tx, "ann"))
		relaytest.RequireEvent(t, tx, "order.placed")
		return nil
	}))
	relaytest.DeliverTwice(t, db, Ship, relay.Published(t)...)
	if n := count(t, db, "shipments"); n != 1 {
		t.Errorf("%d shipments", n)
	}
}

func testServers(t *testing.T) (db *pgxpool.Pool, natsURL string) {
	t.Helper()
	db, config := servers(t)
	return db, config.NATS.URL
}

// servers uses this repository's sandbox. A service would use containers, or servers that its CI provides.
func servers(t *testing.T) (*pgxpool.Pool, pipeline.Config) {
	t.Helper()
	config := pipeline.Config{DatabaseURL: sandbox.Database(t), NATS: stream.ConnConfig{URL: sandbox.JetStream(t).URL()}}
	db, err := pgxpool.New(t.Context(), config.DatabaseURL)
	check(t, err)
	t.Cleanup(db.Close)
	_, err = db.Exec(t.Context(), Schema+inbox.DDL())
	check(t, err)
	return db, config
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func count(t *testing.T, db *pgxpool.Pool, table string) (n int) {
	t.Helper()
	check(t, db.QueryRow(t.Context(), "SELECT count(*) FROM "+table).Scan(&n))
	return n
}

// orderID returns the UUID of a test's n-th order.
func orderID(n int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", n) }
