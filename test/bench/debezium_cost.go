package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// debeziumRate is the events a second of the part debezium-cost, and the higher rate of the part cost.
const debeziumRate = 1000

// debeziumContenders has Debezium twice, because its default poll.interval.ms of 500 causes most of its delay. It has the
// poller, too, so that the README can compare all three within one table.
func debeziumContenders() []contender {
	const shortPoll = "poll.interval.ms=10"
	return []contender{
		{name: "relay", decodes: true, start: (*entrant).startWithRelay},
		{name: "relay without its constraint", before: noConstraint, decodes: true, start: (*entrant).startWithRelay},
		deletingPoller(),
		{name: "Debezium, defaults", before: noConstraint, decodes: true, start: warmDebezium()},
		{name: "Debezium, `" + shortPoll + "`", before: noConstraint, decodes: true, start: warmDebezium("source." + shortPoll)},
	}
}

// measureDebeziumCost compares relay with Debezium Server in a steady flow. measureDebezium says how to get that program.
func measureDebeziumCost(ctx context.Context, _ *servers, cfg config) (*table, error) {
	release, err := debeziumRelease(cfg.debezium)
	if err != nil {
		return nil, err
	}
	cfg.pg, cfg.nats = "", ""
	t := &table{
		Caption: fmt.Sprintf("%s after a warm-up of %v; the delays are those of a flow of %v.\n%s", release, cfg.period, cfg.steady, cfg.costText()),
		columns: []column{{"events/s", 0}, {"WAL bytes", 0}, {"CPU µs", 0}, {"p50 ms", 1}, {"p99 ms", 1}},
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	err = enterAll(ctx, cfg, fail, debeziumContenders(), nil, func(all []*entrant) error { return compareUnbroken(ctx, t, all) })
	return t, errors.Join(context.Cause(ctx), err)
}

// compareUnbroken adds a row for each contender.
func compareUnbroken(ctx context.Context, t *table, all []*entrant) error {
	var names []string
	for _, e := range all {
		names = append(names, e.label)
	}
	results, err := inTurns(all[0].cfg.turns, names, func(_, i int) (eventCost, error) { return all[i].unbrokenCost(ctx) })
	if err != nil {
		return err
	}
	for i, turns := range results {
		t.add(names[i], median(turns, func(c eventCost) figure { return c.written }),
			median(turns, func(c eventCost) figure { return c.wal }), median(turns, func(c eventCost) figure { return c.cpu }),
			median(turns, func(c eventCost) figure { return c.p50 }), median(turns, func(c eventCost) figure { return c.p99 }))
	}
	return nil
}

// unbrokenCost is costAt with the rate and the delays of a further flow. costAt stops writing at each checkpoint, and Debezium
// sleeps when it finds nothing to read, so those delays would be unfair to it. The flow's first second is left out for that reason.
func (e *entrant) unbrokenCost(ctx context.Context) (eventCost, error) {
	c, err := e.costAt(ctx, debeziumRate)
	if err != nil {
		return c, err
	}
	written := eventsIn(time.Second + e.cfg.steady)
	took, err := e.deliver(ctx, debeziumRate, written)
	if err != nil {
		return c, err
	}
	c.written = figure(written) / figure(took.Seconds())
	c.p50, c.p99, err = e.percentiles(ctx, eventsIn(e.cfg.steady))
	return c, err
}

func eventsIn(d time.Duration) int { return int(d.Seconds() * debeziumRate) }

// warmDebezium returns a start that ends when the JVM has delivered events for a period, and so has compiled its busy code.
func warmDebezium(tuning ...string) func(*entrant, context.Context) error {
	return func(e *entrant, ctx context.Context) error {
		e.debezium, e.delivered, e.delays = true, e.stored, e.storedDelays
		return inOrder(
			func() error { return e.createSlot(ctx) },
			func() error { return e.startDebezium(ctx, tuning...) },
			func() error { _, err := e.deliver(ctx, debeziumRate, 1); return err }, // waits for the JVM's start
			func() error { _, err := e.deliver(ctx, debeziumRate, eventsIn(e.cfg.period)); return err },
		)
	}
}
