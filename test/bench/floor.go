package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/outbox"
)

// floor shows the least delay that any relay could have. It publishes each insert of its lane's slot undecoded, and waits for no
// ack, so it guarantees nothing.
type floor struct {
	*lane
	nc *nats.Conn
}

// startFloor starts a floor that takes the same way to NATS as the relay of a set-up. If it fails later, it calls fail.
func (w *world) startFloor(ctx context.Context, like setup, fail func(error)) (*floor, error) {
	l, err := w.newLane(ctx, setup{label: "floor", rtt: like.rtt, stream: like.stream})
	if err != nil {
		return nil, err
	}
	if err := l.open(ctx); err != nil {
		return nil, err
	}
	nc, err := l.dialNATS(l.via)
	if err != nil {
		return nil, err
	}
	f := &floor{lane: l, nc: nc}
	l.beside(ctx, func(ctx context.Context) {
		defer nc.Close()
		fail(f.forward(ctx))
	})
	return f, nil
}

// forward publishes the inserts until ctx ends.
func (f *floor) forward(ctx context.Context) error {
	var reader bareReader
	reader.onRow = func(row []byte) error {
		header := nats.Header{outbox.HeaderCommittedAt: {reader.commitAt.Format(time.RFC3339Nano)}}
		return f.nc.PublishMsg(&nats.Msg{Subject: f.subject(), Header: header, Data: row})
	}
	return reader.read(ctx, f.database, f.name)
}

// await waits until the floor's stream has n events.
func (f *floor) await(ctx context.Context, n int) error {
	return retry(ctx, "the floor has stored all events", func() error {
		info, err := f.into.Info(ctx)
		if err != nil {
			return err
		}
		if stored := int(info.State.Msgs); stored != n {
			return fmt.Errorf("it has %d of %d", stored, n)
		}
		return nil
	})
}

// ping returns the median round trip to NATS in milliseconds. The proxy's timers add to the time that it was asked to add.
func (f *floor) ping() (figure, error) {
	samples := make([]figure, 9)
	for i := range samples {
		rtt, err := f.nc.RTT()
		if err != nil {
			return 0, err
		}
		samples[i] = figure(rtt.Seconds()) * 1000
	}
	return middle(samples), nil
}
