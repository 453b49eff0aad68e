package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

func measureLatency(ctx context.Context, s *servers, cfg config) (*table, error) {
	t := &table{Caption: fmt.Sprintf("%v for each flow.", cfg.steady), columns: []column{
		{"events/s", 0}, {"p50 ms", 2}, {"p99 ms", 1}, {"p99 above RTT/2", 1}, {"relay, % of a core", 1},
	}}
	setups := cfg.distances()
	loads := append(slices.Repeat([]load{{200, 1}}, len(setups)), load{1000, 1}, load{10_000, 10})
	for i, setup := range append(setups, setup{label: "loopback"}, setup{label: "loopback, 10 a transaction"}) {
		label := setup.label
		setup.label += fmt.Sprint(" at ", loads[i].rate) // names its profile
		f, err := steady(ctx, s, cfg, setup, loads[i])
		if err != nil {
			return nil, err
		}
		t.add(label, f.written, f.p50, f.p99, f.p99-figure(setup.rtt.Seconds())*1000/2, f.cpu)
	}
	if err := latencyAgainst(ctx, s, cfg, t); err != nil {
		return nil, err
	}
	return t, withRelay(ctx, s, cfg, setup{label: "idle"}, func(l *lane) error {
		quiet, errQuiet := l.cpuDuring(func() error { return pause(ctx, cfg.idle) })
		busy, err := l.cpuDuring(func() error {
			return l.commit(ctx, `INSERT INTO neighbour VALUES (1, 'not an event')`, time.Millisecond, int(cfg.idle.Milliseconds()))
		})
		t.add("idle", 0, unknown(), unknown(), unknown(), quiet)
		t.add("1000 commits/s on another table", 0, unknown(), unknown(), unknown(), busy)
		return errors.Join(errQuiet, err)
	})
}

// latencyAgainst repeats the first flow in turns with the relay of --against.
func latencyAgainst(ctx context.Context, s *servers, cfg config, t *table) error {
	if cfg.against == "" {
		return nil
	}
	setups := []setup{{label: "relay", against: true}, cfg.release()}
	all, err := inTurns(cfg.turns, labels(setups), func(_, i int) (flowed, error) { return steady(ctx, s, cfg, setups[i], load{200, 1}) })
	for i, turns := range all {
		f := slices.SortedFunc(slices.Values(turns), func(a, b flowed) int { return cmp.Compare(a.p50, b.p50) })[len(turns)/2]
		t.addFor(setups[i], setups[i].label+", "+cfg.turnsText(), f.written, f.p50, f.p99, f.p99, f.cpu)
	}
	return err
}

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
	written  figure // events a second, which a slow disk keeps below the load's rate
	p50, p99 figure // milliseconds
	longest  figure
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
		all, err := l.latencies(ctx, 1+n)
		if err != nil {
			return err
		}
		all = all[1+flow.rate:]
		slices.Sort(all)
		f.p50, f.p99, f.longest, f.warnings = all[len(all)/2], all[len(all)*99/100], all[len(all)-1], l.log.warnings()
		return nil
	})
	return f, err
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
