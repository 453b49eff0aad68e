package inbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

const limit = 60 * time.Second

// consumerWorld is a stream, a consumer, and a database for the consumer's effects.
type consumerWorld struct {
	t      testing.TB
	name   string // of stream and consumer
	nc     *nats.Conn
	js     jetstream.JetStream
	stream jetstream.Stream
	pool   *pgxpool.Pool
	url    string

	hasNeighbours bool // see neighbours_test.go

	pgProxy, natsProxy *sandbox.Proxy // between a runner of start and the servers
	direct             bool           // runners of start do without
	subject            string         // if set, runners of start consume its partitions
	hidesPool          bool           // runners of start get a DB that is no pool of pgx
	configure          func(*pgxpool.Config)

	limits limits.Set // of the consumers that begin from now on; patient at first
}

// keepProductionLimits is for a test of an outage, a silent host or a takeover. Such a test would wait for patient
// limits, or is about the real ones.
func (m *consumerWorld) keepProductionLimits() { m.limits = limits.Set{} }

// consumerContext returns the context for a call of Run or Serve.
func (m *consumerWorld) consumerContext() context.Context {
	return limits.With(m.t.Context(), m.limits)
}

func openConsumerWorld(t testing.TB, change ...func(*jetstream.ConsumerConfig)) *consumerWorld {
	t.Helper()
	return openConsumerWorldOn(t, sandbox.JetStream(t).Addr(), change...)
}

func openConsumerWorldOn(t testing.TB, natsAddr string, change ...func(*jetstream.ConsumerConfig)) *consumerWorld {
	t.Helper()
	m := connectConsumerWorld(t, natsAddr)
	var err error
	m.stream, err = m.js.CreateStream(t.Context(), jetstream.StreamConfig{
		Name: m.name, Subjects: []string{m.name + ".>"}, Duplicates: 100 * time.Millisecond, MaxAge: time.Hour,
	})
	m.must(err)
	cfg := ConsumerConfig(m.name)
	for _, f := range change {
		f(&cfg)
	}
	_, err = m.stream.CreateConsumer(t.Context(), cfg)
	m.must(err)
	return m
}

// connectConsumerWorld returns a consumerWorld without stream and consumer.
func connectConsumerWorld(t testing.TB, natsAddr string) *consumerWorld {
	t.Helper()
	m := &consumerWorld{t: t, name: sandbox.Name(t), url: sandbox.Database(t), limits: sandbox.PatientLimits()}
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var err error
	m.nc, err = nats.Connect(natsAddr, nats.Timeout(sandbox.Patience))
	ok(err)
	t.Cleanup(m.nc.Close)
	m.js, err = jetstream.New(m.nc)
	ok(err)
	m.pool, err = pgxpool.New(t.Context(), m.url)
	ok(err)
	t.Cleanup(m.pool.Close)
	_, err = m.pool.Exec(t.Context(), DDL()+`CREATE TABLE effects (n bigint GENERATED ALWAYS AS IDENTITY, event_id text NOT NULL, aggregate_id text NOT NULL, sequence bigint NOT NULL)`)
	ok(err)
	m.plantNeighbours()
	m.pgProxy, err = sandbox.StartProxy(t.Context(), sandbox.PG(t).Addr())
	ok(err)
	t.Cleanup(func() { _ = m.pgProxy.Close() })
	m.natsProxy, err = sandbox.StartProxy(t.Context(), natsAddr)
	ok(err)
	t.Cleanup(func() { _ = m.natsProxy.Close() })
	return m
}

// publish stores an event with an aggregate ("": none) and a number (0: none).
func (m *consumerWorld) publish(id, aggregate string, sequence int) {
	m.t.Helper()
	if _, err := m.js.PublishMsg(m.t.Context(), m.message(id, aggregate, sequence)); err != nil {
		m.t.Fatal(err)
	}
}

func (m *consumerWorld) message(id, aggregate string, sequence int) *nats.Msg {
	header := nats.Header{}
	if id != "" {
		header.Set(outbox.HeaderMsgID, id)
	}
	if aggregate != "" {
		header.Set(outbox.HeaderAggregateID, aggregate)
	}
	if sequence > 0 {
		header.Set(outbox.HeaderSequence, fmt.Sprint(sequence))
	}
	return &nats.Msg{Subject: m.name + ".x", Header: header, Data: []byte(`{"n":1}`)}
}

// publishMany stores events of so many aggregates, numbered from 1.
func (m *consumerWorld) publishMany(events, aggregates int) {
	m.t.Helper()
	for i := range events {
		m.publishNumbered(i, aggregates)
	}
}

func (m *consumerWorld) publishNumbered(i, aggregates int) {
	m.t.Helper()
	m.publish(fmt.Sprint("e", i), fmt.Sprint("a", i%aggregates), 1+i/aggregates)
}

// quick makes JetStream serve the next runner soon.
func quick(c *jetstream.ConsumerConfig) { c.PinnedTTL = shortestPin }

// publishAgain stores an event once more, after the duplicate window.
func (m *consumerWorld) publishAgain(id, aggregate string, sequence int) {
	m.t.Helper()
	before := m.count()
	sandbox.WaitFor(m.t, limit, "the duplicate window passes", func() (bool, error) {
		m.publish(id, aggregate, sequence)
		return m.count() > before, nil
	})
}

func (m *consumerWorld) count() uint64 {
	m.t.Helper()
	info, err := m.stream.Info(m.t.Context())
	if err != nil {
		m.t.Fatal(err)
	}
	return info.State.Msgs
}

// effect is what every handler does.
func effect(ctx context.Context, tx pgx.Tx, msg Message) error {
	_, err := tx.Exec(ctx, `INSERT INTO effects (event_id, aggregate_id, sequence) VALUES ($1, $2, $3)`, msg.ID, msg.AggregateID, msg.Sequence)
	return err
}

// running is a runner.
type running struct {
	stop func() error // ends it and returns its error
	log  *logBuffer
}

// start runs a runner that connects through the proxies. The consumerWorld fills in what cfg leaves out.
func (m *consumerWorld) start(cfg Config) *running {
	m.t.Helper()
	natsURL, pgURL := "nats://"+m.natsProxy.Addr(), strings.Replace(m.url, sandbox.PG(m.t).Addr(), m.pgProxy.Addr(), 1)
	if m.direct {
		natsURL, pgURL = m.nc.ConnectedUrl(), m.url
	}
	timeout := nats.Timeout(cmp.Or(m.limits.Connect, nats.DefaultTimeout))
	nc, err := nats.Connect(natsURL, nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond), timeout)
	if err != nil {
		m.t.Fatal(err)
	}
	js, err := jetstream.New(nc)
	if err != nil {
		m.t.Fatal(err)
	}
	config, err := pgxpool.ParseConfig(pgURL)
	if err != nil {
		m.t.Fatal(err)
	}
	if m.configure != nil {
		m.configure(config)
	}
	pool, err := pgxpool.NewWithConfig(m.t.Context(), config)
	if err != nil {
		m.t.Fatal(err)
	}
	if cfg.Stream != nil { // of this connection
		cfg.Stream, err = js.Stream(m.t.Context(), m.name)
		m.must(err)
	}
	if m.subject != "" {
		cfg.Partitions, err = CreatePartitions(m.t.Context(), cfg.Stream, ConsumerConfig(m.name), m.subject)
	} else {
		cfg.Consumer, err = js.Consumer(m.t.Context(), m.name, m.name)
	}
	m.must(err)
	cfg.DB, cfg.Name = pool, m.name
	if m.hidesPool {
		cfg.DB = otherDB{pool}
	}
	if cfg.Handle == nil && cfg.HandleBatch == nil {
		cfg.Handle = effect
	}
	if cfg.FirstPause == 0 {
		cfg.FirstPause = 5 * time.Millisecond
	}
	r := &running{log: &logBuffer{}}
	cfg.Log = r.log.logger()
	ctx, cancel := context.WithCancel(m.consumerContext())
	done := make(chan error, 1)
	go func() { done <- Run(ctx, cfg) }()
	r.stop = sync.OnceValue(func() error {
		cancel()
		err := <-done
		pool.Close()
		nc.Close()
		return err
	})
	m.t.Cleanup(func() {
		if err := r.stop(); err != nil && !m.t.Failed() {
			m.t.Errorf("the runner ended: %v", err)
		}
		if m.t.Failed() {
			m.t.Logf("runner:\n%s", r.log.String())
		}
	})
	return r
}

// effects returns the ids of the events that took effect, in that order, of one aggregate or of all.
func (m *consumerWorld) effects(aggregate string) []string {
	m.t.Helper()
	rows, err := m.pool.Query(m.t.Context(), `SELECT event_id FROM effects WHERE $1 IN ('', aggregate_id) ORDER BY n`, aggregate)
	if err != nil {
		m.t.Fatal(err)
	}
	ids, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		m.t.Fatal(err)
	}
	return ids
}

// settled waits until JetStream has an ack for every event.
func (m *consumerWorld) settled() {
	m.t.Helper()
	consumer, err := m.stream.Consumer(m.t.Context(), m.name)
	if err != nil {
		m.t.Fatal(err)
	}
	stream, err := m.stream.Info(m.t.Context())
	if err != nil {
		m.t.Fatal(err)
	}
	sandbox.WaitFor(m.t, limit, "everything is acked", func() (bool, error) {
		info, err := consumer.Info(m.t.Context())
		return err == nil && info.AckFloor.Stream >= stream.State.LastSeq && info.NumAckPending == 0, err // it learns of new messages late
	})
}

// expect fails the test unless each of so many events took effect once, in the order of its aggregate.
func (m *consumerWorld) expect(events, aggregates int) {
	m.t.Helper()
	m.settled()
	if n := len(m.effects("")); n != events {
		m.t.Errorf("%d effects of %d events", n, events)
	}
	for a := range aggregates {
		got := m.effects(fmt.Sprint("a", a))
		for i, id := range got {
			if want := fmt.Sprint("e", a+i*aggregates); id != want {
				m.t.Errorf("aggregate %d: effect %d is of %s, want %s", a, i, id, want)
				break
			}
		}
	}
}

func (m *consumerWorld) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *consumerWorld) exec(statement string, args ...any) {
	m.t.Helper()
	_, err := m.pool.Exec(m.t.Context(), statement, args...)
	m.must(err)
}

// openTransaction runs a statement in a transaction on a connection of its own, and leaves that transaction open.
func (m *consumerWorld) openTransaction(statement string, args ...any) pgx.Tx {
	m.t.Helper()
	conn, err := pgx.ConnectConfig(m.t.Context(), m.pool.Config().ConnConfig)
	m.must(err)
	m.t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(m.t.Context())) })
	tx, err := conn.Begin(m.t.Context())
	m.must(err)
	_, err = tx.Exec(m.t.Context(), statement, args...)
	m.must(err)
	return tx
}

// until waits until a condition in SQL holds. The condition does not see the neighbours' rows.
func (m *consumerWorld) until(condition string) {
	m.t.Helper()
	sandbox.WaitFor(m.t, limit, condition, func() (holds bool, err error) {
		err = m.pool.QueryRow(m.t.Context(), withoutNeighbours(`SELECT (`+condition+`) IS TRUE`)).Scan(&holds)
		return holds, err
	})
}

// untilRows waits until a table has so many rows.
func (m *consumerWorld) untilRows(table string, rows int) {
	m.t.Helper()
	m.until(fmt.Sprintf(`SELECT count(*) = %d FROM %s`, rows, table))
}

// oldTables replaces the inbox's tables by those of release 0.3.0.
func (m *consumerWorld) oldTables() {
	m.t.Helper()
	m.dropTables()
	m.exec(tablesOf(m.t, "0.3.0"))
}

func (m *consumerWorld) dropTables() {
	m.t.Helper()
	m.removeNeighbours()
	m.exec(`DROP TABLE processed_events, inbox_sequences, inbox_dead, inbox_held, inbox_discarded, inbox_expired,
		inbox_consumers, inbox_horizons, inbox_replicas`)
}

// failing returns a handler that fails for these events while broken is set.
func failing(broken *atomic.Bool, ids ...string) func(context.Context, pgx.Tx, Message) error {
	return func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if broken.Load() && (len(ids) == 0 || slices.Contains(ids, msg.ID)) {
			return errors.New("out of stock")
		}
		return effect(ctx, tx, msg)
	}
}

func set() *atomic.Bool {
	b := &atomic.Bool{}
	b.Store(true)
	return b
}
