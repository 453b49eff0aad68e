package integrations

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/relaytest"
	"github.com/relay/relay/test/reference"
)

// testFramework gives a consumer five events, of which one is processed already and one fails at its first delivery.
// The consumer's NATS user has only the permissions of the production checklist. With a tlsFile, NATS demands TLS.
func testFramework(t *testing.T, tlsFile string, start func(db *pgxpool.Pool, natsURL string)) (*pgxpool.Pool, jetstream.Stream) {
	t.Helper()
	broker := sandbox.EncryptedNATSWithPermissions(t, reference.Checklist(t, nil), tlsFile)
	db, config := servers(t)
	config.NATS.TLSCA = tlsFile
	config.NATS.URL = "nats://admin:secret@" + broker.Addr()
	config.MaxBytes = 1 << 20
	relay := relaytest.Start(t, config)
	for n := range 5 {
		check(t, pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error { return Place(t.Context(), tx, fmt.Sprint(n+1)) }))
	}
	_, err := db.Exec(t.Context(), `INSERT INTO processed_events (consumer, event_id) VALUES ('shipping', $1)`, relay.Published(t)[1].ID)
	check(t, err)
	_, err = db.Exec(t.Context(), `CREATE SEQUENCE attempts; ALTER TABLE shipments ADD n serial, ADD CHECK (nextval('attempts') <> 2)`)
	check(t, err)

	start(db, "nats://shipping:secret@"+broker.Addr())
	sandbox.WaitFor(t, time.Minute, "all events are processed", func() (bool, error) { return count(t, db, "processed_events") == 5, nil })
	var shipped string
	check(t, db.QueryRow(t.Context(), `SELECT array_agg(customer ORDER BY n)::text FROM shipments JOIN orders ON id = order_id`).Scan(&shipped))
	if shipped != "{1,3,4,5}" {
		t.Errorf("shipped %s", shipped)
	}
	var options []nats.Option
	if tlsFile != "" {
		options = append(options, nats.RootCAs(tlsFile))
	}
	nc, err := nats.Connect(config.NATS.URL, options...)
	check(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	check(t, err)
	stream, err := js.Stream(t.Context(), "OUTBOX")
	check(t, err)
	if limit := stream.CachedInfo().Config.MaxBytes; limit != config.MaxBytes {
		t.Errorf("the consumer has set the stream's limit to %d", limit)
	}
	testRenewal(t, db, js)
	return db, stream
}

// testRenewal sends a repair's copy of an event that was processed a day ago.
func testRenewal(t *testing.T, db *pgxpool.Pool, js jetstream.JetStream) {
	t.Helper()
	_, err := db.Exec(t.Context(), `INSERT INTO processed_events VALUES ('shipping', 'copy', now() - interval '1 day')`)
	check(t, err)
	header := nats.Header{outbox.HeaderMsgID: {"copy"}, outbox.HeaderID: {"copy"}, outbox.HeaderRepaired: {"true"}}
	_, err = js.PublishMsg(t.Context(), &nats.Msg{Subject: "outbox.order.placed", Header: header, Data: placed(orderID(2)).Payload})
	check(t, err)
	sandbox.WaitFor(t, time.Minute, "the id is renewed", func() (bool, error) {
		return count(t, db, `processed_events WHERE processed_at < now() - interval '1 hour'`) == 0, nil
	})
}

func TestWatermill(t *testing.T) {
	testFramework(t, "", func(db *pgxpool.Pool, natsURL string) {
		log := watermill.NopLogger{}
		subscriber, err := WatermillSubscriber(natsURL, log)
		check(t, err)
		router, err := message.NewRouter(message.RouterConfig{}, log)
		check(t, err)
		router.AddConsumerHandler("shipping", "outbox.order.placed", subscriber, WatermillHandler(db))
		var running sync.WaitGroup
		running.Go(func() {
			if err := router.Run(context.WithoutCancel(t.Context())); err != nil {
				t.Error(err)
			}
		})
		t.Cleanup(func() {
			defer running.Wait()
			check(t, router.Close())
		})
	})
}

// carelessFastStream returns a copy of the example whose handler catches the error of its INSERT.
func carelessFastStream(t *testing.T) (path string) {
	t.Helper()
	source, err := os.ReadFile("shipping_faststream.py")
	check(t, err)
	insert := regexp.MustCompile(`(?m)^( +)(await db.execute\("INSERT INTO shipments.*)$`)
	if !insert.Match(source) {
		t.Fatal("the example has no INSERT")
	}
	path = filepath.Join(t.TempDir(), "shipping.py")
	check(t, os.WriteFile(path, insert.ReplaceAll(source, []byte("${1}try: $2\n${1}except Exception: pass")), 0o600))
	return path
}

func TestFastStream(t *testing.T) {
	python := os.Getenv("RELAY_TEST_PYTHON")
	if python == "" {
		t.Skip("RELAY_TEST_PYTHON names no interpreter with FastStream; .ci/run makes one")
	}
	tlsFile := filepath.Join(t.TempDir(), "nats.pem")
	check(t, sandbox.WriteKeyPair(tlsFile))
	db, stream := testFramework(t, tlsFile, func(db *pgxpool.Pool, natsURL string) {
		_, err := db.Exec(t.Context(), `ALTER TABLE shipments ADD CHECK (current_setting('synchronous_commit') = 'local'
			AND current_setting('idle_in_transaction_session_timeout') = '30s')`)
		check(t, err)
		twoServers := natsURL + "," + natsURL // a list, as for the checklist's cluster
		p, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{
			Path: python, Args: []string{carelessFastStream(t)},
			Env: []string{
				"DATABASE_URL=" + db.Config().ConnString(), "PGOPTIONS=-csynchronous_commit=off",
				"NATS_URL=" + twoServers, "NATS_CA=" + tlsFile,
			},
		})
		check(t, err)
		t.Cleanup(func() {
			if _ = p.Close(); t.Failed() {
				t.Log(p.Tail())
			}
		})
	})

	check(t, stream.DeleteConsumer(t.Context(), "shipping"))
	check(t, pgx.BeginFunc(t.Context(), db, func(tx pgx.Tx) error { return Place(t.Context(), tx, "ann") }))
	sandbox.WaitFor(t, time.Minute, "the service recreates its consumer", func() (bool, error) {
		return count(t, db, "processed_events") == 7, nil
	})
	if n := count(t, db, "shipments"); n != 5 {
		t.Errorf("%d shipments, want 5", n)
	}
}

// The test's own claim is visible without reaching the standby, like one whose commit was interrupted.
func TestFastStreamWaitsForTheStandbyAtADuplicate(t *testing.T) {
	sandbox.Long(t)
	ctx := t.Context()
	python := sandbox.Python(t)
	pg, err := sandbox.StartPostgres(ctx, sandbox.PostgresConfig{
		Settings: map[string]string{"synchronous_standby_names": "absent", "synchronous_commit": "local"},
	})
	check(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	db, err := pgxpool.New(ctx, pg.URL("postgres"))
	check(t, err)
	t.Cleanup(db.Close)
	_, err = db.Exec(ctx, inbox.DDL()+`INSERT INTO processed_events VALUES ('shipping', 'e1')`)
	check(t, err)

	broker, err := sandbox.StartNATS(ctx, sandbox.NATSConfig{})
	check(t, err)
	t.Cleanup(func() { _ = broker.Close() })
	nc, err := nats.Connect(broker.URL())
	check(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	check(t, err)
	_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}})
	check(t, err)
	_, err = js.Publish(ctx, "outbox.order.placed", []byte(`{"id": "1"}`), jetstream.WithMsgID("e1"))
	check(t, err)

	p, err := sandbox.StartProcess(ctx, sandbox.ProcessConfig{
		Path: python, Args: []string{"shipping_faststream.py"},
		Env: []string{"DATABASE_URL=" + pg.URL("postgres"), "PGOPTIONS=-csynchronous_commit=on", "NATS_URL=" + broker.URL()},
	})
	check(t, err)
	t.Cleanup(func() { _ = p.Close() })
	sandbox.WaitFor(t, time.Minute, "the duplicate's commit waits", func() (bool, error) {
		if consumer, err := js.Consumer(t.Context(), "OUTBOX", "shipping"); err == nil && consumer.CachedInfo().AckFloor.Stream > 0 {
			t.Fatal("the duplicate is acked, although no standby has its claim")
		}
		return count(t, db, `pg_stat_activity WHERE wait_event = 'SyncRep'`) == 1, nil
	})
}
