package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/outbox"
)

const (
	consumerAggregates = 1000
	consumerPartitions = 12
	consumerWarmUp     = 500 * time.Millisecond
	effectsInsert      = `INSERT INTO effects SELECT * FROM unnest($1::text[], $2::bytea[])`
)

// market is a stream with a backlog, and a database for the effects.
type market struct {
	cfg      config
	name     string
	url      string
	natsURL  string
	js       jetstream.JetStream
	stream   jetstream.Stream
	db       *pgxpool.Pool
	consumed int // consumers so far

	partitions int
}

// consumption is a way to consume the backlog.
type consumption struct {
	name     string
	batches  bool
	rtt      time.Duration // to PostgreSQL
	work     time.Duration // for which the handler waits
	replicas int           // with partitions; 0: one consumer
}

func measureConsumer(ctx context.Context, s *servers, cfg config) (_ *table, err error) {
	m, closeMarket, err := openMarket(ctx, cfg, s, consumerPartitions)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, closeMarket()) }()
	type contender struct {
		name string
		rate func(context.Context) (float64, error)
	}
	all := []contender{{"PostgreSQL alone: bulk inserts of ids and effects", m.databaseAlone}, {"NATS alone: deliver and ack", m.brokerAlone}}
	for _, c := range []consumption{
		{name: "`Handle`"},
		{name: "`Handle`, 5 ms to PostgreSQL", rtt: 5 * time.Millisecond},
		{name: "`HandleBatch`", batches: true},
		{name: "`HandleBatch`, 5 ms to PostgreSQL", batches: true, rtt: 5 * time.Millisecond},
		{name: "`Handle` waits 20 ms, one replica", work: 20 * time.Millisecond, replicas: 1},
		{name: "`Handle` waits 20 ms, three replicas", work: 20 * time.Millisecond, replicas: 3},
	} {
		all = append(all, contender{c.name, func(ctx context.Context) (float64, error) { return m.drain(ctx, c) }})
	}
	rates := make([][]float64, len(all))
	for range cfg.turns {
		for i, c := range all {
			rate, err := c.rate(ctx)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", c.name, err)
			}
			rates[i] = append(rates[i], rate)
		}
	}
	ceiling := 1 / (1/middle(rates[0]) + 1/middle(rates[1]))
	single, batched, err := m.latencies(ctx)
	t := &table{
		Caption: fmt.Sprintf("`inbox.Run` at its defaults, on a backlog of %d aggregates and %d bytes an event; the handler inserts one row for each; "+
			"%s.\nOn shared processors, the ceiling is %.0f events/s. All replicas share one process.\n"+
			"At a low rate the median time from publication to effect is %.2f ms with `Handle`, and %.2f ms with `HandleBatch`.",
			consumerAggregates, cfg.payload, cfg.turnsText(), ceiling, single, batched),
		columns: []column{{"events/s", 0}, {"of the ceiling", 2}},
	}
	for i, c := range all {
		t.add(c.name, figure(middle(rates[i])), figure(middle(rates[i])/ceiling))
	}
	return t, err
}

func openMarket(ctx context.Context, cfg config, s *servers, partitions int) (m *market, closeMarket func() error, err error) {
	m = &market{cfg: cfg, name: newName(), js: s.js, natsURL: s.natsURL, partitions: partitions}
	if m.url, err = s.databaseURL(m.name); err != nil {
		return nil, nil, err
	}
	if _, err = s.admin.Exec(ctx, `CREATE DATABASE `+m.name); err != nil {
		return nil, nil, err
	}
	closeMarket = func() error {
		ctx := context.WithoutCancel(ctx)
		if m.db != nil {
			m.db.Close()
		}
		_, err := s.admin.Exec(ctx, `DROP DATABASE `+m.name+` WITH (FORCE)`)
		return errors.Join(err, s.js.DeleteStream(ctx, m.name))
	}
	if m.db, err = pgxpool.New(ctx, m.url); err == nil {
		err = m.fill(ctx)
	}
	if err != nil {
		return nil, nil, errors.Join(err, closeMarket())
	}
	return m, closeMarket, nil
}

// fill stores the backlog with the headers that relay sets.
func (m *market) fill(ctx context.Context) (err error) {
	if _, err = m.db.Exec(ctx, inbox.DDL()+`CREATE TABLE effects (event_id text, payload bytea)`); err != nil {
		return err
	}
	if m.stream, err = m.js.CreateStream(ctx, jetstream.StreamConfig{Name: m.name, Subjects: []string{m.name + ".>"}, Duplicates: time.Second}); err != nil {
		return err
	}
	for i := range m.cfg.events {
		if _, err := m.js.PublishMsgAsync(m.event(i), jetstream.WithStallWait(patience)); err != nil {
			return err
		}
	}
	<-m.js.PublishAsyncComplete()
	return nil
}

func (m *market) event(i int) *nats.Msg {
	aggregate := fmt.Sprint("order-", i%consumerAggregates)
	return &nats.Msg{
		Subject: fmt.Sprintf("%s.%d.order", m.name, outbox.PartitionOf(aggregate, m.partitions)), Data: make([]byte, m.cfg.payload),
		Header: nats.Header{
			outbox.HeaderMsgID: {uuid.Must(uuid.NewV7()).String()}, outbox.HeaderAggregateID: {aggregate},
			outbox.HeaderPosition:    {outbox.FormatPosition(outbox.Origin{Slot: "outbox_relay", System: "7000000000000000000"}, outbox.Position{CommitLSN: 1})},
			outbox.HeaderCommittedAt: {time.Now().UTC().Format(time.RFC3339Nano)},
		},
	}
}

// rateOf runs work on empty tables, and returns how fast it raises done after a warm-up. It stops before the backlog ends.
func (m *market) rateOf(ctx context.Context, warmUp time.Duration, work func(ctx context.Context, done *atomic.Int64) error) (float64, error) {
	if _, err := m.db.Exec(ctx, `TRUNCATE effects, processed_events`); err != nil {
		return 0, err
	}
	ctx, stop := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	var done atomic.Int64
	running.Go(func() { stop(work(ctx, &done)) })
	await := func(d time.Duration, events int) {
		for began := time.Now(); time.Since(began) < d && done.Load() < int64(events) && pause(ctx, 10*time.Millisecond) == nil; {
		}
	}
	await(patience, 1)
	await(warmUp, m.cfg.events/10)
	began, before := time.Now(), done.Load()
	await(m.cfg.steady/4, m.cfg.events*8/10)
	return float64(done.Load()-before) / time.Since(began).Seconds(), context.Cause(ctx)
}

// together runs so many copies of work, until the first has ended.
func together(ctx context.Context, copies int, work func(context.Context) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var all sync.WaitGroup
	for range copies {
		all.Go(func() { stop(work(ctx)) })
	}
	all.Wait()
	return context.Cause(ctx)
}

func (m *market) databaseAlone(ctx context.Context) (float64, error) {
	return m.rateOf(ctx, consumerWarmUp, func(ctx context.Context, done *atomic.Int64) error {
		return together(ctx, 4, func(ctx context.Context) error {
			const size = 500
			ids, payloads := make([]string, size), slices.Repeat([][]byte{make([]byte, m.cfg.payload)}, size)
			for {
				for i := range ids {
					ids[i] = uuid.Must(uuid.NewV7()).String()
				}
				_, err := m.db.Exec(ctx, `WITH claimed AS (INSERT INTO processed_events (consumer, event_id) SELECT 'bench', unnest($1::text[])
					ON CONFLICT DO NOTHING) `+effectsInsert, ids, payloads)
				if err != nil {
					return err
				}
				done.Add(size)
			}
		})
	})
}

func (m *market) nextConsumer() jetstream.ConsumerConfig {
	m.consumed++
	return inbox.ConsumerConfig(fmt.Sprint("bench", m.consumed))
}

func (m *market) brokerAlone(ctx context.Context) (float64, error) {
	consumer, err := m.stream.CreateConsumer(ctx, m.nextConsumer())
	if err != nil {
		return 0, err
	}
	return m.rateOf(ctx, consumerWarmUp, func(ctx context.Context, done *atomic.Int64) error {
		consuming, err := consumer.Consume(func(msg jetstream.Msg) {
			if msg.Ack() == nil {
				done.Add(1)
			}
		}, jetstream.PullMaxMessages(1000), jetstream.PullPriorityGroup("run"))
		if err != nil {
			return err
		}
		<-ctx.Done()
		consuming.Stop()
		return nil
	})
}

func (m *market) drain(ctx context.Context, c consumption) (float64, error) {
	consumer, warmUp := m.nextConsumer(), consumerWarmUp
	if c.replicas > 0 {
		warmUp *= 5 // until they have shared the partitions
	}
	return m.rateOf(ctx, warmUp, func(ctx context.Context, done *atomic.Int64) error {
		return together(ctx, max(c.replicas, 1), func(ctx context.Context) error {
			return m.consume(ctx, c, consumer, func(inbox.Message) { done.Add(1) })
		})
	})
}

// consume is one replica.
func (m *market) consume(ctx context.Context, c consumption, consumer jetstream.ConsumerConfig, handled func(inbox.Message)) error {
	url := m.url
	if c.rtt > 0 {
		host := fmt.Sprintf("%s:%d", m.db.Config().ConnConfig.Host, m.db.Config().ConnConfig.Port)
		addr, stop, err := startDelay(context.WithoutCancel(ctx), host, c.rtt)
		if err != nil {
			return err
		}
		defer stop()
		url = strings.Replace(url, host, addr, 1)
	}
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return err
	}
	config.MaxConns = inbox.DefaultConcurrency + 1
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()
	nc, err := nats.Connect(m.natsURL)
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	cfg := inbox.Config{DB: pool, Name: consumer.Durable, Log: slog.New(slog.DiscardHandler), Observe: func(m inbox.Message, o inbox.Outcome) {
		if o == inbox.Handled {
			handled(m)
		}
	}}
	switch cfg.Stream, err = js.Stream(ctx, m.name); {
	case err != nil:
	case c.replicas > 0:
		cfg.Partitions, err = inbox.CreatePartitions(ctx, cfg.Stream, consumer, fmt.Sprintf("%s.{partition:%d}.{topic}", m.name, m.partitions))
	default:
		cfg.Consumer, err = cfg.Stream.CreateConsumer(ctx, consumer)
	}
	if err != nil {
		return err
	}
	if c.batches {
		cfg.HandleBatch = func(ctx context.Context, tx pgx.Tx, batch []inbox.Message) error {
			if c.work > 0 {
				_ = pause(ctx, c.work) // the statement fails if ctx has ended
			}
			return insertEffects(ctx, tx, batch)
		}
	} else {
		cfg.Handle = func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
			if c.work > 0 {
				_ = pause(ctx, c.work) // the statement fails if ctx has ended
			}
			_, err := tx.Exec(ctx, `INSERT INTO effects VALUES ($1, $2)`, m.ID, m.Data)
			return err
		}
	}
	return inbox.Run(ctx, cfg)
}

func insertEffects(ctx context.Context, tx pgx.Tx, batch []inbox.Message) error {
	ids, payloads := make([]string, len(batch)), make([][]byte, len(batch))
	for i, m := range batch {
		ids[i], payloads[i] = m.ID, m.Data
	}
	_, err := tx.Exec(ctx, effectsInsert, ids, payloads)
	return err
}

// latencies returns the median milliseconds of single events without and with batches. The two take turns, so that the load of
// the machine meets both alike.
func (m *market) latencies(ctx context.Context) (single, batched float64, err error) {
	ctx, stop := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop(nil)
	handled := make(chan struct{}, 1)
	for i := range 2 {
		consumer := m.nextConsumer()
		consumer.FilterSubject = fmt.Sprint(m.name, ".slow", i)
		running.Go(func() {
			stop(m.consume(ctx, consumption{batches: i == 1}, consumer, func(inbox.Message) { handled <- struct{}{} }))
		})
	}
	var times [2][]float64
	for i := range 400 {
		event := m.event(i)
		event.Subject = fmt.Sprint(m.name, ".slow", i%2)
		began := time.Now()
		if _, err := m.js.PublishMsg(ctx, event); err != nil {
			return 0, 0, errors.Join(err, context.Cause(ctx))
		}
		select {
		case <-handled:
		case <-ctx.Done():
		}
		times[i%2] = append(times[i%2], time.Since(began).Seconds()*1000)
		_ = pause(ctx, 2*time.Millisecond) // the next publication fails if ctx has ended
	}
	return middle(times[0]), middle(times[1]), nil
}
