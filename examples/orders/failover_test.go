package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// The database's host vanishes under several consumers, whose pools are full. A busy one has all its workers in a transaction, and
// an idle one gets its next events afterwards. With -v the test prints how long each needs to catch up, and then to stop.
func TestConsumersDatabaseVanishes(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	if os.Getenv(namespaceEnv) == "" {
		rerunInNamespace(t)
		return
	}
	s := &site{t: t, network: newNetwork(t)}
	s.startPostgres()
	broker := sandbox.NATSServer(t, &server.Options{JetStream: true, StoreDir: t.TempDir()}).ClientURL()
	nc, err := nats.Connect(broker)
	check(t, err)
	t.Cleanup(nc.Close)
	s.js, err = jetstream.New(nc)
	check(t, err)
	_, err = s.js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}})
	check(t, err)

	// The consumers ask for the primary every 2 s, and start spread over that period.
	const each = 3
	stops := map[string]func(){}
	starts := time.Tick(2 * time.Second / each)
	for i := range each {
		<-starts
		for _, kind := range []string{"idle", "busy"} {
			name := fmt.Sprint(kind, i)
			s.consumers, stops[name] = append(s.consumers, name), s.serveKind(name, kind, broker)
		}
	}
	s.blockOn("idle", each)
	s.exec(s.shipping, `COMMIT`)
	s.awaitShipments(each)
	s.blockOn("busy", each)
	sandbox.WaitFor(t, recoveryLimit, "pgx would ping the idle connections", func() (idle bool, err error) {
		err = s.shop.QueryRow(t.Context(), `SELECT count(*) >= $1 FROM pg_stat_activity
			WHERE datname = 'shipping' AND state = 'idle' AND state_change < now() - interval '2 s'`, each*(inbox.DefaultConcurrency-1)).Scan(&idle)
		return idle, err
	})

	s.network.drop(portOf(s.primary.Addr()))
	check(t, s.standby.TakeOver(t.Context()))
	promoted := time.Now()
	s.connect(s.standby)
	s.publishRound("idle")
	s.awaitShipments(each)

	var stopping sync.WaitGroup
	for _, name := range s.consumers {
		var last time.Time
		check(t, s.shipping.QueryRow(t.Context(), `SELECT max(at) FROM shipments WHERE consumer = $1`, name).Scan(&last))
		stopping.Go(func() {
			began := time.Now()
			stops[name]()
			t.Logf("%s: all effects %.1f s after the promotion; the stop takes %.1f s", name, last.Sub(promoted).Seconds(), time.Since(began).Seconds())
		})
	}
	stopping.Wait()
	s.awaitShipments(each)
}

// serveKind starts a consumer of one subject.
func (s *site) serveKind(name, kind, broker string) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	ship := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := tx.Exec(ctx, `INSERT INTO shipments (consumer, order_id) VALUES ($1, $2)`, name, m.ID)
		return err
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		err := inbox.Serve(ctx, inbox.Service{
			Name: name, Subjects: []string{"outbox." + kind}, Handle: ship, DatabaseURL: s.url("shipping"), NATSURL: broker,
			Config: inbox.Config{Log: slog.New(slog.NewTextHandler(s.t.Output(), nil))},
		})
		if err != nil {
			s.t.Error(err)
		}
	})
	s.t.Cleanup(serving.Wait)
	return func() {
		cancel()
		serving.Wait()
	}
}

// publishRound stores an event for each worker of a consumer.
func (s *site) publishRound(kind string) {
	for range inbox.DefaultConcurrency {
		id := uuid.NewString()
		_, err := s.js.PublishMsg(s.t.Context(), &nats.Msg{Subject: "outbox." + kind, Header: nats.Header{outbox.HeaderMsgID: {id}}})
		check(s.t, err)
		s.orders = append(s.orders, id)
	}
}

// blockOn makes all workers of so many consumers wait for a lock of the test's session.
func (s *site) blockOn(kind string, consumers int) {
	s.exec(s.shipping, `BEGIN; LOCK shipments IN SHARE MODE`)
	s.publishRound(kind)
	sandbox.WaitFor(s.t, recoveryLimit, "the workers wait for the lock", func() (waiting bool, err error) {
		err = s.shop.QueryRow(s.t.Context(), `SELECT count(*) >= $1 FROM pg_stat_activity WHERE wait_event = 'relation'`,
			consumers*inbox.DefaultConcurrency).Scan(&waiting)
		return waiting, err
	})
}

// awaitShipments waits until each order has exactly so many shipments, all by different consumers.
func (s *site) awaitShipments(each int) {
	sandbox.WaitFor(s.t, recoveryLimit, "all orders are shipped", func() (bool, error) {
		rows, _ := s.shipping.Query(s.t.Context(), `SELECT order_id::text FROM shipments GROUP BY 1
			HAVING count(*) = $1 AND count(DISTINCT consumer) = $1`, each)
		shipped, err := pgx.CollectRows(rows, pgx.RowTo[string])
		return slices.Equal(slices.Sorted(slices.Values(shipped)), slices.Sorted(slices.Values(s.orders))), err
	})
}
