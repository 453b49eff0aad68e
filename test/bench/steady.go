package main

import (
	"context"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// withRelay calls f in a new world, when its relay has stored one event.
func withRelay(ctx context.Context, s *servers, cfg config, setup setup, f func(*lane) error, flags ...string) (err error) {
	w, err := newWorld(ctx, s, cfg)
	if err != nil {
		return err
	}
	defer closing(ctx, &err, w.close)
	l, err := w.newLane(ctx, setup)
	if err != nil {
		return err
	}
	return inOrder(
		func() error { return l.open(ctx) },
		func() error { return l.startRelay(ctx, flags...) },
		func() error { _, err := l.conn.Exec(ctx, l.insert("1", "1")); return err },
		func() error { _, err := l.until(ctx, 1); return err },
		func() error { return f(l) },
		func() error { return l.stopRelay(ctx) },
	)
}

// inOrder runs steps until one fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// load is a steady flow of events.
type load struct {
	rate  int // events a second
	perTx int
}

// flowed is the result of a steady flow.
type flowed struct {
	delays
	written  figure // events a second, which a slow disk keeps below the load's rate
	cpu      figure // percent of a core
	warnings figure
}

// steady writes at a fixed rate. Then it reads from the stream how long each event took, after a second of warm-up.
func steady(ctx context.Context, s *servers, cfg config, setup setup, flow load) (f flowed, err error) {
	err = withRelay(ctx, s, cfg, setup, func(l *lane) (err error) {
		transactions := int((cfg.steady+time.Second).Seconds()*float64(flow.rate)) / flow.perTx
		n, began := transactions*flow.perTx, time.Now()
		if f.cpu, err = l.cpuDuring(func() error { return l.write(ctx, flow, transactions) }); err != nil {
			return err
		}
		f.written = figure(n) / figure(time.Since(began).Seconds())
		if _, err := l.until(ctx, 1+n); err != nil {
			return err
		}
		f.delays, err = l.delaysAfter(ctx, 1+flow.rate, 1+n)
		f.warnings = l.log.warnings()
		if f.warnings > 0 {
			l.log.showWarnings()
		}
		return err
	})
	return f, err
}

// delays are milliseconds from commit to storage.
type delays struct{ p50, p99, longest figure }

// delaysAfter returns the delays of the stream's first n events, without those of the warm-up.
func (l *lane) delaysAfter(ctx context.Context, warmUp, n int) (delays, error) {
	all, err := l.latencies(ctx, n)
	if err != nil {
		return delays{}, err
	}
	all = all[warmUp:]
	slices.Sort(all)
	return delays{p50: all[len(all)/2], p99: all[len(all)*99/100], longest: all[len(all)-1]}, nil
}

// cpuDuring returns the relay's CPU use during work, in percent of a core.
func (l *lane) cpuDuring(work func() error) (figure, error) {
	before, began := spentBy(l.relay.PID()), time.Now()
	err := work()
	return 100 * (spentBy(l.relay.PID()).cpu - before.cpu) / figure(time.Since(began).Seconds()), err
}

// latencies returns the milliseconds from commit to storage of the first n events in the stream, except for repaired ones.
func (l *lane) latencies(ctx context.Context, n int) (all []figure, err error) {
	events := jetstream.OrderedConsumerConfig{FilterSubjects: []string{l.subject()}, HeadersOnly: true}
	err = l.readMessages(ctx, events, n, func(m jetstream.Msg, stored time.Time) error {
		if m.Headers().Get("Relay-Repaired") != "" {
			return nil
		}
		committed, err := time.Parse(time.RFC3339Nano, m.Headers().Get("Relay-Committed-At"))
		all = append(all, figure(stored.Sub(committed).Seconds())*1000)
		return err
	})
	return all, err
}

// readMessages visits n messages of the stream, each with the time at which it was stored.
func (l *lane) readMessages(ctx context.Context, which jetstream.OrderedConsumerConfig, n int, visit func(jetstream.Msg, time.Time) error) error {
	consumer, err := l.into.OrderedConsumer(ctx, which)
	if err != nil {
		return err
	}
	messages, err := consumer.Messages()
	if err != nil {
		return err
	}
	defer messages.Stop()
	for range n {
		m, err := messages.Next(jetstream.NextContext(ctx))
		if err != nil {
			return err
		}
		meta, err := m.Metadata()
		if err != nil {
			return err
		}
		if err := visit(m, meta.Timestamp); err != nil {
			return err
		}
	}
	return nil
}
