package main

import (
	"context"
	"errors"
	"slices"
	"time"
)

// The rows of the part ceiling.
const (
	rowRelay   = "relay"
	rowPublish = "publishing alone"
	rowDecode  = "decoding alone"
	rowSync    = "a synchronous publish, 1000 a second"
	rowWoken   = "a process that is woken 1000 times a second"
)

// measureCeiling measures what each server allows by itself, beside a relay that drains the same backlog.
func measureCeiling(ctx context.Context, s *servers, cfg config) (_ *table, err error) {
	cfg.turns, cfg.profile = 1, ""
	t := &table{Caption: cfg.backlogText(), columns: []column{
		{"events/s", 0}, {"CPU µs", 1}, {"allocations", 1}, {"p50 ms", 2}, {"p99 ms", 2}, {"max ms", 1}, {"% of a core", 1},
	}}
	w, err := newWorld(ctx, s, cfg)
	if err != nil {
		return nil, err
	}
	defer closing(ctx, &err, w.close)
	whole, errWhole := w.newLane(ctx, setup{label: rowRelay})
	halves, err := w.newLane(ctx, setup{label: "halves"})
	if err := errors.Join(errWhole, err); err != nil {
		return nil, err
	}
	none := unknown()
	half := func(row, child string) func() error {
		return func() error {
			a, err := runAlone(ctx, child, input{
				Database: w.database, Slot: halves.name, Publication: halves.name, NATS: w.natsURL, Stream: halves.name,
				Subject: halves.name + ".{topic}", Events: cfg.events, Payload: cfg.payload, PerTx: cfg.perTx, Headers: cfg.headers,
			})
			t.add(row, a.Rate, a.CPU, a.Allocs, none, none, none, none)
			return err
		}
	}
	return t, inOrder(
		func() error { return w.backlog(ctx, 0) },
		func() error {
			d, err := whole.drain(ctx)
			t.add(rowRelay, d.rate, d.relay, d.allocs, none, none, none, none)
			return err
		},
		func() error { return halves.open(ctx) },
		half(rowPublish, childPublish),
		half(rowDecode, childDecode),
		func() error {
			all, err := halves.publishInTurn(ctx)
			if err == nil {
				t.add(rowSync, none, none, none, all[len(all)/2], all[len(all)*99/100], all[len(all)-1], none)
			}
			return err
		},
		func() error {
			cpu, err := wakeCost(ctx, cfg.idle)
			t.add(rowWoken, none, none, none, none, none, none, cpu)
			return err
		},
	)
}

// publishInTurn publishes a message each millisecond, and returns the sorted milliseconds until their acks.
func (l *lane) publishInTurn(ctx context.Context) (all []figure, _ error) {
	body, start := make([]byte, l.cfg.payload), time.Now()
	for i := range time.Duration(l.cfg.idle.Milliseconds()) {
		if err := pause(ctx, time.Until(start.Add(i*time.Millisecond))); err != nil {
			return nil, err
		}
		began := time.Now()
		if _, err := l.js.Publish(ctx, l.subject(), body); err != nil {
			return nil, err
		}
		all = append(all, 1000*figure(time.Since(began).Seconds()))
	}
	slices.Sort(all)
	return all, nil
}
