package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// contender is one way to deliver an outbox, in the parts cost, pair, life and debezium-cost.
type contender struct {
	name          string
	decodes       bool   // it needs wal_level = logical
	empty         bool   // its table keeps no delivered row
	before, after string // SQL that adapts the checklist's table, before and after it gets its old rows
	start         func(*entrant, context.Context) error
}

const (
	noConstraint = "ALTER TABLE outbox DROP CONSTRAINT " + outbox.CheckName + "; "
	randomIDs    = "ALTER TABLE outbox ALTER id SET DEFAULT gen_random_uuid()"
)

// contenders begins with the one that the others are compared with.
func contenders() []contender {
	return []contender{
		{name: "the INSERT alone", before: noConstraint, start: (*entrant).startNothing},
		deletingPoller(),
		{name: "a poller that leases and keeps", before: noConstraint, after: leasingTable, start: polling(poller.leaseBatch)},
		{name: "a bare pgoutput reader", before: noConstraint, decodes: true, start: (*entrant).startBareReader},
		{name: "relay", decodes: true, start: (*entrant).startWithRelay},
		{name: "relay, random ids", before: randomIDs, decodes: true, start: (*entrant).startWithRelay},
	}
}

func deletingPoller() contender {
	return contender{name: "a poller that deletes", before: noConstraint + deletingTable, empty: true, start: polling(poller.deleteBatch)}
}

// entrant is a contender that runs, on servers of its own.
type entrant struct {
	*lane
	app     writers
	written int
	fail    context.CancelCauseFunc // for what runs beside the flows

	// The contender's start sets these.
	delivered func(context.Context) (int, error)                    // events so far
	delays    func(ctx context.Context, last int) ([]figure, error) // of the last events, in milliseconds
}

// enter starts a contender, and calls f when it has delivered its first events.
func (c contender) enter(ctx context.Context, cfg config, fail context.CancelCauseFunc, f func(*entrant) error) (err error) {
	settings := map[string]string{"shared_buffers": "512MB", "max_wal_size": "4GB", "checkpoint_timeout": "1h", "wal_level": "replica"}
	if c.decodes {
		settings["wal_level"], settings["track_commit_timestamp"] = "logical", "on"
	}
	s, err := startServers(ctx, cfg, settings)
	if err != nil {
		return err
	}
	defer closing(ctx, &err, s.close)
	w, err := newWorld(ctx, s, cfg)
	if err != nil {
		return err
	}
	defer closing(ctx, &err, w.close)
	e := &entrant{lane: w.addLane(setup{label: c.name}), fail: fail}
	if e.app, err = w.connectWriters(ctx); err != nil {
		return err
	}
	defer closing(ctx, &err, e.app.close)
	const warmUp = 100 // events, which let each backend plan its statements
	err = inOrder(
		func() error { return c.prepareTable(ctx, w) },
		func() error { return e.open(ctx) },
		func() error { return c.start(e, ctx) },
		func() error { _, err := e.deliver(ctx, 1000, warmUp); return err },
	)
	if err != nil {
		return fmt.Errorf("%s: %w", c.name, err)
	}
	return f(e)
}

// prepareTable writes the old rows. They are a day old, so that the audit does not take them for new ones.
func (c contender) prepareTable(ctx context.Context, w *world) error {
	rows := w.cfg.sizes[0]
	if c.empty {
		rows = 0
	}
	_, err := w.conn.Exec(ctx, fmt.Sprintf(`ALTER TABLE outbox SET (autovacuum_enabled = false); %s;
		INSERT INTO outbox (topic, payload, created_at)
		SELECT 'order.created', '{}', clock_timestamp() - interval '1 day' FROM generate_series(1, %d); %s`, c.before, rows, c.after))
	return err
}

// deliver commits single events at a rate, and waits until the contender has delivered them. It returns how long the writing took.
func (e *entrant) deliver(ctx context.Context, rate, events int) (time.Duration, error) {
	began := time.Now()
	err := e.app.pace(ctx, evenly(time.Second/time.Duration(rate)), events, func(ctx context.Context, conn *pgx.Conn, i int) error {
		_, err := conn.Exec(ctx, `INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('order.created', $1, $2)`,
			fmt.Sprint("order-", i), e.cfg.stampedPayload())
		return err
	})
	if err != nil {
		return 0, err
	}
	took := time.Since(began)
	e.written += events
	return took, sandbox.Until(ctx, patience, "all events are delivered", func() (bool, error) {
		n, err := e.delivered(ctx)
		if n > e.written {
			return false, fmt.Errorf("%d events are delivered, and %d were written", n, e.written)
		}
		return n == e.written, err
	})
}

// stampedPayload returns a payload of the configured size, which has the present time.
func (c config) stampedPayload() string {
	const tail = `"}`
	head := fmt.Sprintf(`{"sent": %d, "text": "`, time.Now().UnixMicro())
	return head + strings.Repeat("x", max(0, c.payload-len(head)-len(tail))) + tail
}

// sentPattern allows an escaped quote, because Debezium publishes the payload as a JSON string.
var sentPattern = regexp.MustCompile(`"sent\\?": (\d+)`)

// latencyOf returns the milliseconds since the application sent the INSERT of a payload.
func latencyOf(payload []byte, arrived time.Time) (figure, error) {
	found := sentPattern.FindSubmatch(payload)
	if found == nil {
		return 0, errors.New("an event has arrived without its time")
	}
	sent, err := strconv.ParseInt(string(found[1]), 10, 64)
	return figure(arrived.UnixMicro()-sent) / 1000, err
}

// stored returns the number of events that the contender's process has put into the stream.
func (e *entrant) stored(ctx context.Context) (int, error) {
	if !e.relay.Running() {
		return 0, fmt.Errorf("the process has ended: %s", e.relay.Tail())
	}
	info, err := e.into.Info(ctx)
	if err != nil {
		return 0, err
	}
	return int(info.State.LastSeq), nil
}

// storedDelays returns the latencies of the stream's last events.
func (e *entrant) storedDelays(ctx context.Context, last int) (all []figure, err error) {
	from := jetstream.OrderedConsumerConfig{DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: uint64(e.written - last + 1)}
	err = e.readMessages(ctx, from, last, func(m jetstream.Msg, stored time.Time) error {
		ms, err := latencyOf(m.Data(), stored)
		all = append(all, ms)
		return err
	})
	return all, err
}

func (e *entrant) startNothing(context.Context) error {
	e.delivered = func(context.Context) (int, error) { return e.written, nil }
	e.delays = func(context.Context, int) ([]figure, error) { return []figure{unknown()}, nil }
	return nil
}

// runBeside runs work until the lane is closed. Its earlier end fails the part.
func (e *entrant) runBeside(ctx context.Context, work func(context.Context) error) {
	e.beside(ctx, func(ctx context.Context) {
		if err := work(ctx); ctx.Err() == nil {
			e.fail(fmt.Errorf("%s: %w", e.label, err))
		}
	})
}

func polling(take func(poller, context.Context) (int, error)) func(*entrant, context.Context) error {
	return func(e *entrant, ctx context.Context) error {
		var delivered atomic.Int64
		e.runBeside(ctx, func(ctx context.Context) error { return e.poll(ctx, &delivered, take) })
		e.delivered = func(context.Context) (int, error) { return int(delivered.Load()), nil }
		e.delays = e.storedDelays
		return nil
	}
}

// startBareReader publishes nothing, so its latency ends when a row arrives.
func (e *entrant) startBareReader(ctx context.Context) error {
	if err := e.createSlot(ctx); err != nil {
		return err
	}
	var mu sync.Mutex
	var all []figure
	reader := bareReader{onRow: func(row []byte) error {
		ms, err := latencyOf(row, time.Now())
		mu.Lock()
		defer mu.Unlock()
		all = append(all, ms)
		return err
	}}
	e.runBeside(ctx, func(ctx context.Context) error { return reader.read(ctx, cmp.Or(e.login, e.database), e.name) })
	e.delivered = func(context.Context) (int, error) { return int(reader.events.Load()), nil }
	e.delays = func(_ context.Context, last int) ([]figure, error) {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(all[len(all)-last:]), nil
	}
	return nil
}

// startWithRelay has the checklist's flags, apart from the sweep.
func (e *entrant) startWithRelay(ctx context.Context) error {
	e.delivered, e.delays = e.stored, e.storedDelays
	return inOrder(
		func() error { return e.createSlot(ctx) },
		func() error { return e.startSweeping(ctx, "0", "--on-slot-lost=repair", "--retention=72h") },
		func() error { return e.awaitLeading(ctx) },
	)
}

// leadIn writes until a relay's audit has ended a pass. The next pass then has a whole period's events, as in a steady flow.
func (e *entrant) leadIn(ctx context.Context, rate int) error {
	if e.relay == nil || e.debezium {
		return nil
	}
	began := time.Now()
	return sandbox.Until(ctx, auditPatience, "the audit reports", func() (bool, error) {
		_, errWrite := e.deliver(ctx, rate, rate/4)
		now, err := e.audited(ctx)
		return now.ComparedAt.After(began), errors.Join(errWrite, err)
	})
}
