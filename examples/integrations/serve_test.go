package integrations

import (
	"context"
	"crypto/tls"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/relaytest"
)

// inBackground runs a service until the test ends.
func inBackground(t *testing.T, serve func(context.Context) error) {
	var service sync.WaitGroup
	t.Cleanup(service.Wait)
	service.Go(func() {
		if err := serve(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func awaitShipments(t *testing.T, db *pgxpool.Pool, want int) {
	t.Helper()
	sandbox.WaitFor(t, time.Minute, "the shipments are up to date", func() (bool, error) { return count(t, db, "shipments") == want, nil })
}

func TestServe(t *testing.T) {
	db, config := servers(t)
	relaytest.Start(t, config)
	inBackground(t, func(ctx context.Context) error { return Serve(ctx, config.DatabaseURL, config.NATS.URL) })
	ctx := t.Context()
	check(t, pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error { return Place(ctx, tx, "ann") }))
	awaitShipments(t, db, 1)

	check(t, pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		var id string
		check(t, tx.QueryRow(ctx, `SELECT id FROM orders`).Scan(&id))
		cancelled := placed(id)
		cancelled.Topic = "order.cancelled"
		_, err := outbox.Insert(ctx, tx, cancelled)
		return err
	}))
	awaitShipments(t, db, 0)
	if n := count(t, db, "outbox WHERE topic = 'shipment.cancelled'"); n != 1 {
		t.Errorf("%d follow-up events", n)
	}
}

func TestServePartitions(t *testing.T) {
	db, config := servers(t)
	config.Subject = "outbox.{partition:16}.{topic}"
	relaytest.Start(t, config)
	service := inbox.Service{Name: "shipping", DatabaseURL: config.DatabaseURL, NATSURL: config.NATS.URL}
	inBackground(t, func(ctx context.Context) error { return ServePartitions(ctx, service) })
	check(t, pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error { return Place(t.Context(), tx, "ann") }))
	awaitShipments(t, db, 1)
}

func TestServeWithTLS(t *testing.T) {
	db, config := servers(t)
	certificate, authority, err := sandbox.Certificate()
	check(t, err)
	caFile := filepath.Join(t.TempDir(), "ca.crt")
	check(t, os.WriteFile(caFile, authority, 0o600))
	broker := sandbox.NATSServer(t, &server.Options{
		JetStream: true, StoreDir: t.TempDir(), Username: "shipping", Password: "secret",
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{certificate}}, TLSTimeout: time.Minute.Seconds(),
	})
	service := inbox.Service{
		Name: "shipping", DatabaseURL: config.DatabaseURL, NATSURL: "tls://" + broker.Addr().String(),
		Handlers: inbox.Handlers{"outbox.order.placed": Ship},
	}
	Secure(&service, caFile, "secret")

	nc, err := nats.Connect(service.NATSURL, service.NATSOptions...)
	check(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc)
	check(t, err)
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}})
	check(t, err)
	_, err = js.Publish(t.Context(), "outbox.order.placed", placed(orderID(1)).Payload, jetstream.WithMsgID("1"))
	check(t, err)
	inBackground(t, func(ctx context.Context) error { return inbox.Serve(ctx, service) })
	awaitShipments(t, db, 1)
}
