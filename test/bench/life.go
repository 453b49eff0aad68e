package main

import (
	"context"
	"errors"
	"fmt"
)

// lifeRate is the events a second of the part life. It is that of the part debezium-cost, because the README shows both.
const lifeRate = debeziumRate

// stage is a part of a day's work.
type stage string

const (
	stageFlow      stage = "INSERT and delivery"
	stageRetention stage = "retention"
	stageSweep     stage = "sweeps"
	stageVacuum    stage = "vacuum"
	wholeLife      stage = "the whole life"
)

// dayCost is what a day has cost PostgreSQL. A contender omits the stages that it does not have.
type dayCost map[stage]consumed

// dayEvents is the number of events that stand for a day. With too few, the audit would read the whole table in each
// pass, and no segment of the ledger would expire.
func (c config) dayEvents() int { return max(c.events/10, 30_000) }

// measureLife measures all that an event costs PostgreSQL, from its INSERT to the vacuum after its deletion. Each turn
// is a shortened day of an outbox in its steady state, so the day's cost divided by its events is that of one life.
func measureLife(ctx context.Context, _ *servers, cfg config) (*table, error) {
	cfg.pg, cfg.nats = "", ""
	t := &table{
		Caption: fmt.Sprintf("Days of %d single events of %d bytes, at %d events/s; %s.",
			cfg.dayEvents(), cfg.payload, lifeRate, cfg.turnsText()),
		columns: []column{{"WAL bytes", 0}, {"WAL ratio", 2}, {"CPU µs", 0}, {"CPU ratio", 2}},
	}
	plain := &keptOutbox{}
	daily := &keptOutbox{partitioned: true}
	all := []contender{
		deletingPoller(),
		{name: "relay", decodes: true, empty: true, start: plain.start},
		{name: "relay, partitions", decodes: true, empty: true, start: daily.start},
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	err := enterAll(ctx, cfg, fail, all, nil, func(all []*entrant) error {
		return compareLives(ctx, t, all, all[0].pollerDay, plain.day, daily.day)
	})
	return t, errors.Join(context.Cause(ctx), err)
}

// compareLives adds a row for each stage of each contender, and one for their sum, with its ratio to the first one's.
// days has a function for each of all, in the same order.
func compareLives(ctx context.Context, t *table, all []*entrant, days ...func(context.Context, dayCost) error) error {
	var names []string
	for _, e := range all {
		names = append(names, e.label)
	}
	results, err := inTurns(all[0].cfg.turns, names, func(_, i int) (dayCost, error) {
		cost := dayCost{}
		return cost, days[i](ctx, cost)
	})
	if err != nil {
		return err
	}
	events := figure(all[0].cfg.dayEvents())
	for i, turns := range results {
		for _, s := range []stage{wholeLife, stageFlow, stageSweep, stageRetention, stageVacuum} {
			name := names[i] + ": " + string(s)
			wal := func(c dayCost) figure { return c[s].wal / events }
			cpu := func(c dayCost) figure { return 1e6 * c[s].cpu / events }
			switch _, has := turns[0][s]; {
			case s == wholeLife:
				t.add("**"+name+"**", median(turns, wal), medianRatio(turns, results[0], wal),
					median(turns, cpu), medianRatio(turns, results[0], cpu))
			case has:
				t.add(name, median(turns, wal), unknown(), median(turns, cpu), unknown())
			}
		}
	}
	return nil
}

// counted returns a step that runs some steps, and adds what they cost to a stage.
func (e *entrant) counted(ctx context.Context, cost dayCost, s stage, steps ...func() error) func() error {
	return func() error {
		before, err := e.consumed(ctx)
		if err != nil {
			return err
		}
		if err := inOrder(steps...); err != nil {
			return fmt.Errorf("%s: %w", s, err)
		}
		after, err := e.consumed(ctx)
		for _, sum := range []stage{s, wholeLife} {
			cost[sum] = consumed{wal: cost[sum].wal + after.wal - before.wal, cpu: cost[sum].cpu + after.cpu - before.cpu}
		}
		return err
	}
}

func (e *entrant) deliverDay(ctx context.Context) error {
	_, err := e.deliver(ctx, lifeRate, e.cfg.dayEvents())
	return err
}

// pollerDay has no checkpoint before its vacuum, because autovacuum visits so small a table several times between two.
func (e *entrant) pollerDay(ctx context.Context, cost dayCost) error {
	return inOrder(
		e.statement(ctx, "CHECKPOINT"),
		e.counted(ctx, cost, stageFlow, func() error { return e.deliverDay(ctx) }),
		e.counted(ctx, cost, stageVacuum, e.statement(ctx, "VACUUM outbox"), e.statement(ctx, "CHECKPOINT")),
	)
}
