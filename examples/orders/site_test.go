package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/examples/orders/shipping"
	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/rig"
)

const (
	manualsConsumer = "shipping"
	recoveryLimit   = 90 * time.Second // generous, yet less than the kernel or the NATS client need to give up by themselves
	orderEvery      = 200 * time.Millisecond
)

// site is an installation as in the production checklist, in the test's network namespace: a primary with a standby, three
// NATS servers, two relays, and the shipping service in each language that is installed. One goroutine owns it.
type site struct {
	t                *testing.T
	network          network
	primary, standby *sandbox.Postgres
	cluster          *sandbox.NATSCluster
	allowAllBrokers  func() // until then, relays and consumers reach only the first NATS server
	relay            rig.Relay
	consumers        []string

	shop, shipping *pgx.Conn // the test's sessions in the producer's and in the consumers' database
	js             jetstream.JetStream
	stream         jetstream.Stream

	orders    []string // the ids that the test has committed, in that order; an event has the id of its order
	lastOrder time.Time
}

func newSite(t *testing.T) *site {
	t.Helper()
	s := &site{t: t, network: newNetwork(t)}
	s.startPostgres()
	s.startNATS()
	s.startRelays()
	s.startConsumers()
	return s
}

func (s *site) startPostgres() {
	t, ctx := s.t, s.t.Context()
	major, err := strconv.Atoi(os.Getenv(namespaceEnv))
	check(t, err)
	s.primary, err = sandbox.StartPostgres(ctx, sandbox.PostgresConfig{Major: major})
	check(t, err)
	t.Cleanup(func() { _ = s.primary.Close() })
	check(t, s.primary.CreateDatabase(ctx, "shop"))
	check(t, s.primary.CreateDatabase(ctx, "shipping"))
	s.standby, err = s.primary.StartStandby(ctx)
	check(t, err)
	t.Cleanup(func() { _ = s.standby.Close() })
	// An asynchronous standby could lack effects that were acked, whatever the consumer does.
	check(t, s.primary.Set(ctx, "synchronous_standby_names", "walreceiver"))
	s.connect(s.primary)
	s.exec(s.shipping, shipping.Tables+`; ALTER TABLE shipments ADD at timestamptz DEFAULT clock_timestamp()`)
}

// connect opens the test's sessions.
func (s *site) connect(pg *sandbox.Postgres) {
	open := func(database string) *pgx.Conn {
		conn, err := pgx.Connect(s.t.Context(), pg.URL(database))
		check(s.t, err)
		s.t.Cleanup(func() { _ = conn.Close(context.Background()) })
		return conn
	}
	s.shop, s.shipping = open("shop"), open("shipping")
}

// url names both hosts of a database, and has no parameter that would help with a failover.
func (s *site) url(database string) string {
	return strings.Replace(s.primary.URL(database), s.primary.Addr(), s.primary.Addr()+","+s.standby.Addr(), 1)
}

func (s *site) startNATS() {
	t := s.t
	var err error
	s.cluster, err = sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{})
	check(t, err)
	t.Cleanup(func() { _ = s.cluster.Close() })
	nodes := s.cluster.Nodes()
	nc, err := nats.Connect(nodes[1].URL())
	check(t, err)
	t.Cleanup(nc.Close)
	s.js, err = jetstream.New(nc)
	check(t, err)
	s.allowAllBrokers = s.network.refuse(portOf(nodes[1].Addr()), portOf(nodes[2].Addr()))
}

func (s *site) startRelays() {
	t := s.t
	s.relay = rig.Relay{Env: []string{"DATABASE_URL=" + s.url("shop"), "NATS_URL=" + s.cluster.URL()}}
	sandbox.WaitFor(t, recoveryLimit, "the cluster has a leader, and relay is set up", func() (bool, error) {
		answer, err := s.relay.Run(t.Context(), sandbox.Stretch(harness.Limit), "setup", "--replicas", "3", "--max-age", "7d")
		if err == nil && answer.Code == 0 {
			s.stream, err = s.js.Stream(t.Context(), "OUTBOX")
			return err == nil, err
		}
		return false, fmt.Errorf("%+v: %w", answer, err)
	})
	for i := range 2 {
		log, err := os.Create(filepath.Join(t.TempDir(), "log"))
		check(t, err)
		p, err := s.relay.Start(t.Context(), log, "run", "--listen=", "--on-slot-lost", "repair", "--retention", "72h", "--yield-after", "10s")
		check(t, err)
		check(t, log.Close())
		t.Cleanup(func() {
			if _ = p.Close(); t.Failed() {
				text, err := os.ReadFile(log.Name())
				t.Logf("relay %d (%v):\n%s", i+1, err, text)
			}
		})
	}
}

func (s *site) startConsumers() {
	t := s.t
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	serving.Go(func() {
		err := inbox.Serve(t.Context(), inbox.Service{
			Name: manualsConsumer, Handlers: inbox.Handlers{"outbox.order.placed": shipOrder},
			DatabaseURL: s.url("shipping"), NATSURL: s.cluster.URL(),
		})
		if err != nil {
			t.Error(err)
		}
	})
	s.consumers = []string{manualsConsumer}
	s.awaitEffects()

	if os.Getenv(sandbox.PythonEnv) != "" {
		s.startExample("shipping-python", python(t), s.url("shipping"))
	}
	if os.Getenv(sandbox.NodeModulesEnv) != "" {
		s.startExample("shipping-typescript", typescript(t), s.primary.URL("shipping")+" "+s.standby.URL("shipping"))
	}
}

// startExample returns when a program has shipped the orders so far. Nothing restarts the program.
func (s *site) startExample(name string, program language, databaseURL string) {
	s.consumers = append(s.consumers, name)
	s.note("starting " + name)
	program.start(s.t, "DATABASE_URL="+databaseURL, "NATS_URL="+s.cluster.URL())
	sandbox.WaitFor(s.t, recoveryLimit, name+" starts", func() (bool, error) { return s.areShipped(s.orders) })
}

// note logs a step with the time of day, as the logs of relay and the inbox have it.
func (s *site) note(step string) {
	s.t.Helper()
	s.t.Log(time.Now().Format(time.TimeOnly), step)
}

func shipOrder(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
	_, err := tx.Exec(ctx, `INSERT INTO shipments (consumer, order_id) VALUES ($1, $2)`, manualsConsumer, m.AggregateID)
	return err
}

// place commits the event of a new order.
func (s *site) place() {
	id := uuid.NewString()
	s.exec(s.shop, `INSERT INTO outbox (id, topic, aggregate_id, payload) VALUES ($1::text::uuid, 'order.placed', $1, jsonb_build_object('id', $1))`, id)
	s.orders, s.lastOrder = append(s.orders, id), time.Now()
}

// await places orders while it waits. They come from the goroutine that causes the faults, so no commit is ever in doubt.
func (s *site) await(what string, done func() (bool, error)) {
	s.t.Helper()
	sandbox.WaitFor(s.t, recoveryLimit, what, func() (bool, error) {
		if time.Since(s.lastOrder) >= orderEvery {
			s.place()
		}
		return done()
	})
}

func (s *site) exec(conn *pgx.Conn, sql string, args ...any) {
	s.t.Helper()
	_, err := conn.Exec(s.t.Context(), sql, args...)
	check(s.t, err)
}
