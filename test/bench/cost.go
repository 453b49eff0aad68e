package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// checkpointsKept is the number of checkpoints in the checklist's three days, at one in five minutes. A table has that many
// checkpoints' worth of rows at any rate, which decides how often an event is the first to change its index page, and so logs
// the whole page. The part cost keeps that proportion in a smaller table.
const checkpointsKept = 3 * 24 * 60 / 5

// eventCost is what the events of one flow have cost PostgreSQL.
type eventCost struct {
	written  figure // events a second
	wal, cpu figure // bytes and microseconds an event
	p50, p99 figure // milliseconds
}

// measureCost compares relay with other ways to deliver an outbox.
func measureCost(ctx context.Context, _ *servers, cfg config) (*table, error) {
	cfg.pg, cfg.nats = "", ""
	t := &table{
		Caption: cfg.costText(),
		columns: []column{{"events/s", 0}, {"WAL bytes", 0}, {"WAL ratio", 2}, {"CPU µs", 0}, {"CPU ratio", 2}, {"p50 ms", 1}, {"p99 ms", 1}},
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	err := enterAll(ctx, cfg, fail, contenders(), nil, func(all []*entrant) error {
		for _, rate := range []int{100, 1000} {
			if err := compareCosts(ctx, t, all, rate); err != nil {
				return err
			}
		}
		return nil
	})
	return t, errors.Join(context.Cause(ctx), err)
}

func (c config) costText() string {
	return fmt.Sprintf("Single events of %d bytes beside %d old rows, with a checkpoint for each %d events; %s.",
		c.payload, c.sizes[0], c.checkpointEvents(), c.turnsText())
}

func (c config) checkpointEvents() int { return c.sizes[0] / checkpointsKept }

// enterAll starts the waiting contenders, and calls f with those that have entered before and with them.
func enterAll(ctx context.Context, cfg config, fail context.CancelCauseFunc, waiting []contender, entered []*entrant, f func([]*entrant) error) error {
	if len(waiting) == 0 {
		return f(entered)
	}
	return waiting[0].enter(ctx, cfg, fail, func(e *entrant) error {
		return enterAll(ctx, cfg, fail, waiting[1:], append(entered, e), f)
	})
}

// compareCosts adds a row for each contender at one rate.
func compareCosts(ctx context.Context, t *table, all []*entrant, rate int) error {
	var names []string
	for _, e := range all {
		names = append(names, fmt.Sprintf("%d/s: %s", rate, e.label))
	}
	results, err := inTurns(all[0].cfg.turns, names, func(_, i int) (eventCost, error) { return all[i].costAt(ctx, rate) })
	if err != nil {
		return err
	}
	wal, cpu := func(c eventCost) figure { return c.wal }, func(c eventCost) figure { return c.cpu }
	for i, turns := range results {
		t.add(names[i], median(turns, func(c eventCost) figure { return c.written }),
			median(turns, wal), medianRatio(turns, results[0], wal), median(turns, cpu), medianRatio(turns, results[0], cpu),
			median(turns, func(c eventCost) figure { return c.p50 }), median(turns, func(c eventCost) figure { return c.p99 }))
	}
	return nil
}

// costAt writes from one checkpoint to the next, as often as makes the flows of all rates equally long. The vacuum before
// that is not counted, and spares a poller the dead rows of its earlier flows.
func (e *entrant) costAt(ctx context.Context, rate int) (c eventCost, err error) {
	checkpoints, each := rate/100, e.cfg.checkpointEvents()
	var before, after consumed
	var writing time.Duration
	flow := []func() error{
		func() error {
			took, err := e.deliver(ctx, rate, each)
			writing += took
			return err
		},
		e.statement(ctx, "CHECKPOINT"),
	}
	err = inOrder(
		e.statement(ctx, "VACUUM (ANALYZE, INDEX_CLEANUP ON) outbox"),
		func() error { return e.leadIn(ctx, rate) },
		e.statement(ctx, "CHECKPOINT"),
		func() (err error) { before, err = e.consumed(ctx); return err },
		func() error { return inOrder(slices.Repeat(flow, checkpoints)...) },
		func() (err error) { after, err = e.consumed(ctx); return err },
	)
	if err != nil {
		return c, err
	}
	events := figure(checkpoints * each)
	c.written, c.wal, c.cpu = events/figure(writing.Seconds()), (after.wal-before.wal)/events, 1e6*(after.cpu-before.cpu)/events
	c.p50, c.p99, err = e.percentiles(ctx, checkpoints*each)
	return c, err
}

// percentiles returns the milliseconds from INSERT to delivery of the last events.
func (e *entrant) percentiles(ctx context.Context, last int) (p50, p99 figure, err error) {
	all, err := e.delays(ctx, last)
	if err != nil {
		return 0, 0, err
	}
	slices.Sort(all)
	return all[len(all)/2], all[len(all)*99/100], nil
}

// consumed has the bytes of WAL and the seconds of CPU time of a whole server so far.
type consumed struct{ wal, cpu figure }

func (w *world) consumed(ctx context.Context) (c consumed, err error) {
	err = w.conn.QueryRow(ctx, `SELECT (pg_current_wal_insert_lsn() - '0/0')::float8`).Scan(&c.wal)
	c.cpu = familyCPU(w.pg.PID())
	return c, err
}
