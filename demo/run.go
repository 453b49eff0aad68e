package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// options are the values of the flags.
type options struct {
	events     int
	crash      string // the name of a step
	json, keep bool
}

// demo is one run of the demo. Its fields belong to the goroutine that plays it, unless their
// type is safe for concurrent use.
type demo struct {
	opts  options
	story *story
	step  step

	world    *world
	orders   *orders
	consumer *consumer
	relays   []*relay // all that were started

	workers sync.WaitGroup          // all goroutines
	fail    context.CancelCauseFunc // ends the demo, from any goroutine

	progressAt time.Time
}

// play performs the demo and removes everything that it has started.
func play(ctx context.Context, opts options, stdout, stderr io.Writer) error {
	out := stdout
	if opts.json {
		out = stderr
	}
	at, err := stepNamed(opts.crash)
	if err != nil {
		return err
	}
	caller := ctx
	ctx, fail := context.WithCancelCause(ctx)
	d := &demo{opts: opts, story: newStory(out), step: at, orders: &orders{writers: manyWriters}, fail: fail}
	b, err := d.perform(ctx)
	if err == nil && opts.keep {
		d.keep(ctx)
		if caller.Err() == nil { // a part of the demo has ended, for example because somebody has deleted the stream
			err = context.Cause(ctx)
		}
	}
	if cause := context.Cause(ctx); err != nil && cause != nil {
		err = cause // the reason for the end, instead of the step that it interrupted
	}
	err = errors.Join(err, d.close(ctx, err == nil))
	if b == nil || err != nil {
		return err
	}
	if opts.json {
		if err := b.printJSON(stdout); err != nil {
			return err
		}
	}
	if b.wrong() != "" {
		return errBalance
	}
	return nil
}

// perform is the plot: a shop with a relay, the crash or the disaster, the next relay, the balance.
func (d *demo) perform(ctx context.Context) (*balance, error) {
	d.story.line(d.story.paint(bold, fmt.Sprintf("A shop, %s, and %s", d.step.subject(), things(d.opts.events, "event"))))
	d.story.line("  An order service commits each order together with an event, in one PostgreSQL transaction.")
	d.story.line("  relay reads the committed events from a replication slot and stores them in a NATS JetStream stream.")
	d.story.line("  A shipping service reads the stream and ships each order.")
	if err := d.setScene(ctx); err != nil {
		return nil, err
	}
	before := d.opts.events / 3 // events that are delivered before the crash
	first, err := d.openShop(ctx, before)
	if err != nil {
		return nil, err
	}
	next := d.replace
	switch {
	case d.step.strike != nil:
		next = d.survive
	case d.step.standby:
		next = d.failOver
	}
	if err := next(ctx, first, before); err != nil {
		return nil, err
	}
	b, err := d.takeBalance(ctx)
	if err != nil {
		return nil, err
	}
	b.tell(d.story, d.orders)
	return b, nil
}

func (d *demo) setScene(ctx context.Context) error {
	d.story.chapter("The scene")
	d.story.now("starting PostgreSQL and NATS")
	w, err := startWorld(ctx, d.story)
	if err != nil {
		return err
	}
	d.world = w
	d.story.say("PostgreSQL %s and NATS %s with JetStream are running. Both are temporary: the demo removes them at the end.",
		w.pg.Version(), server.VERSION)
	if d.step.standby {
		if err := w.addStandby(ctx); err != nil {
			return err
		}
		d.story.more("PostgreSQL has a streaming standby. relay gets both hosts in its URL, and --on-slot-lost repair.")
	}
	if err := w.setUp(ctx, d.story); err != nil {
		return err
	}
	d.story.more("The stream forgets message ids after %v: JetStream's own deduplication cannot hide a mistake of the relay.",
		duplicateWindow)
	return w.makeRecord(ctx)
}

// openShop starts the relay and both services, and waits for the first n orders.
func (d *demo) openShop(ctx context.Context, n int) (*relay, error) {
	d.story.chapter("The shop is open")
	r, err := d.startRelay(ctx)
	if err != nil {
		return nil, err
	}
	d.story.say("relay 1 holds the slot and delivers the events (relay run, pid %d)", r.PID())
	if err := d.startConsumer(ctx); err != nil {
		return nil, err
	}
	if err := d.write(ctx, n); err != nil {
		return nil, err
	}
	if n > 0 {
		d.story.say("%s placed, each in one transaction with its event; %s and repeated", things(n, "order"),
			things(d.orders.rollbacks, "transaction")+were(d.orders.rollbacks)+" rolled back")
	}
	return r, nil
}

func (d *demo) startConsumer(ctx context.Context) error {
	var err error
	d.consumer, err = newConsumer(ctx, d.world, max(1, d.opts.events/4), func() {
		d.story.say("the shipping service was killed (SIGKILL), after it had shipped an order and before it acked the event\n" +
			indent + "JetStream delivers the event again, to the next shipping service.")
	})
	if err != nil {
		return err
	}
	d.work(func() error { return d.consumer.run(ctx) })
	return nil
}

// work runs f in the background. Its error ends the demo.
func (d *demo) work(f func() error) {
	d.workers.Go(func() {
		if err := f(); err != nil {
			d.fail(err)
		}
	})
}

// write has the writers commit n events, and waits until they have.
func (d *demo) write(ctx context.Context, n int) error {
	return d.written(ctx, d.startWriting(ctx, n))
}

// startWriting has the writers commit n events in the background. The result becomes true when they have.
func (d *demo) startWriting(ctx context.Context, n int) *atomic.Bool {
	var done atomic.Bool
	d.work(func() error {
		err := d.orders.write(ctx, d.world.url(), n)
		done.Store(err == nil)
		return err
	})
	return &done
}
