package main

// You can copy this file whole. It needs two disposable servers:
//
//	TEST_DATABASE_URL   a postgres:// URL of a superuser, on a server with wal_level = logical
//	TEST_NATS_URL       a NATS server with JetStream, and without the streams ORDERS and PAYMENTS

import (
	"context"
	"crypto/rand"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/examples/services/orders"
	"github.com/relay/relay/examples/services/overview"
	"github.com/relay/relay/examples/services/payments"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/relaytest"
	"github.com/relay/relay/stream"
)

func TestAnItemIsPaidOnce(t *testing.T) {
	ordersDB := newDatabase(t, orders.Tables)
	paymentsDB := newDatabase(t, payments.Tables)
	overviewDB := newDatabase(t, overview.Tables)
	ordersRelay := startRelay(t, ordersDB, "ORDERS", "orders.{topic}")
	paymentsRelay := startRelay(t, paymentsDB, "PAYMENTS", "payments.{topic}")

	headers := outbox.Carrier{
		"Correlation-Id": "checkout-7",
		"traceparent":    "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
	}
	check(t, pgx.BeginFunc(t.Context(), ordersDB, func(tx pgx.Tx) error {
		return orders.Add(t.Context(), tx, orders.Item{Order: 42, Cents: 500}, headers)
	}))
	added := ordersRelay.Published(t)
	relaytest.DeliverTwice(t, paymentsDB, payments.Charge, added...)

	captured := paymentsRelay.Published(t)
	if len(captured) != 1 {
		t.Fatalf("%d follow-up events, want 1", len(captured))
	}
	followUp := captured[0]
	if followUp.Subject != "payments.payment.captured" || followUp.AggregateID != "order-42" || followUp.Sequence != 0 {
		t.Errorf("the follow-up event is %+v", followUp)
	}
	for name, want := range headers {
		if got := followUp.Carrier().Get(name); got != want {
			t.Errorf("the follow-up event has the %s %q, want %q", name, got, want)
		}
	}

	// There is no order across streams, so the read model must cope with a payment that comes before its item.
	relaytest.DeliverTwice(t, overviewDB, overview.Paid, captured...)
	relaytest.DeliverTwice(t, overviewDB, overview.Ordered, added...)
	var ordered, paid int64
	row := overviewDB.QueryRow(t.Context(), "SELECT ordered, paid FROM overview WHERE order_id = 42")
	check(t, row.Scan(&ordered, &paid))
	if ordered != 500 || paid != 500 {
		t.Errorf("%d cents ordered and %d paid, want 500 of each", ordered, paid)
	}
}

// newDatabase creates a database with a service's tables, and drops it at the end of the test.
func newDatabase(t *testing.T, tables string) *pgx.Conn {
	t.Helper()
	serverURL := variable(t, "TEST_DATABASE_URL")
	server := connect(t, serverURL)
	name := "test_" + strings.ToLower(rand.Text())
	_, err := server.Exec(t.Context(), "CREATE DATABASE "+name)
	check(t, err)
	t.Cleanup(func() {
		_, err := server.Exec(context.WithoutCancel(t.Context()), "DROP DATABASE "+name+" WITH (FORCE)")
		check(t, err)
	})

	databaseURL, err := url.Parse(serverURL)
	check(t, err)
	databaseURL.Path = name
	db := connect(t, databaseURL.String())
	_, err = db.Exec(t.Context(), tables)
	check(t, err)
	return db
}

// startRelay creates an outbox in a database, and publishes its events until the end of the test.
func startRelay(t *testing.T, db *pgx.Conn, streamName, subject string) *relaytest.Relay {
	t.Helper()
	return relaytest.Start(t, pipeline.Config{
		DatabaseURL: db.Config().ConnString(),
		NATS:        stream.ConnConfig{URL: variable(t, "TEST_NATS_URL")},
		Stream:      streamName,
		Subject:     subject,
	})
}

func connect(t *testing.T, databaseURL string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), databaseURL)
	check(t, err)
	t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
	return conn
}

func variable(t *testing.T, name string) string {
	t.Helper()
	value := os.Getenv(name)
	if value == "" {
		t.Skip(name + " is not set")
	}
	return value
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
