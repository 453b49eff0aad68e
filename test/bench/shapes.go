package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// measureShapes varies one property of the backlog at a time.
func measureShapes(ctx context.Context, s *servers, cfg config) (*table, error) {
	cfg = cfg.third()
	cfg.turns = 1
	n := cfg.events
	t := &table{Caption: "Baseline: " + cfg.backlogText(), columns: []column{{"events", 0}, {"events/s", 0}, {"peak MiB", 0}}}
	for _, shape := range []struct {
		label                  string
		events, perTx, payload int // 0: the baseline's
		single                 bool
		around                 surroundings
	}{
		{label: "baseline"},
		{label: "stream without batches", single: true},
		{label: "one event a transaction", perTx: 1},
		{label: "all in one transaction", events: 3 * n, perTx: 3 * n},
		{label: "1 KB payloads", payload: 1000},
		{label: "10 KB payloads", events: n / 3, payload: 10_000},
		{label: "100 KB payloads", events: n / 30, payload: 100_000},
		{label: "50 unpublished rows an event", events: n / 5, around: surroundings{neighbours: 50}},
		{label: fmt.Sprintf("%d old rows in the table", 10*n), around: surroundings{oldRows: 10 * n}},
	} {
		c := cfg
		c.events, c.perTx, c.payload = cmp.Or(shape.events, n), cmp.Or(shape.perTx, c.perTx), cmp.Or(shape.payload, c.payload)
		d, err := compare(ctx, s, c, shape.around, setup{label: shape.label, single: shape.single})
		if err != nil {
			return nil, err
		}
		t.add(shape.label, figure(c.events), d[0].rate, d[0].rss)
	}
	if s.nats == nil {
		return t, nil
	}
	return t, withRelay(ctx, s, cfg, setup{label: "NATS frozen for " + cfg.outage.String()}, func(l *lane) error { return l.outage(ctx, t) })
}

// outage freezes the broker while one connection writes at full speed, and measures how fast the relay catches up.
func (l *lane) outage(ctx context.Context, t *table) error {
	if err := l.nats.Process().Freeze(ctx); err != nil {
		return err
	}
	var events int
	_, err := l.conn.Exec(ctx, fmt.Sprintf(`DO $$ DECLARE until timestamptz := clock_timestamp() + make_interval(secs => %f); BEGIN
		WHILE clock_timestamp() < until LOOP %s; COMMIT; END LOOP; END $$`, l.cfg.outage.Seconds(), l.insert("1", fmt.Sprint(l.cfg.perTx))))
	if err := errors.Join(err, l.conn.QueryRow(ctx, `SELECT count(*) FROM outbox`).Scan(&events), l.nats.Process().Thaw()); err != nil {
		return err
	}
	thawed := time.Now()
	state, err := l.until(ctx, events)
	usage, errUsage := l.relay.Usage()
	t.add(l.label, figure(events), figure(events)/figure(state.LastTime.Sub(thawed).Seconds()), mebibytes(usage.PeakRSSBytes))
	return errors.Join(err, errUsage)
}
