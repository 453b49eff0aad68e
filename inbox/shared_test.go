package inbox

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

func shared(c *jetstream.ConsumerConfig) {
	c.PriorityPolicy, c.PriorityGroups, c.PinnedTTL = jetstream.PriorityPolicyNone, nil, 0
}

// Processes that share a consumer keep the order of numbered events.
func TestRunShared(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, shared)
	var handled [2]atomic.Int64
	for i := range handled {
		m.start(Config{Shared: true, OnGap: GapWait, Batch: 1 + 4*i, MaxPause: 20 * time.Millisecond, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			handled[i].Add(1)
			return effect(ctx, tx, msg)
		}})
	}
	sandbox.WaitFor(t, limit, "both processes pull", func() (bool, error) {
		consumer, err := m.stream.Consumer(t.Context(), m.name)
		return err == nil && consumer.CachedInfo().NumWaiting >= 2, err
	})
	m.publishMany(70, 7)
	m.expect(70, 7)
	if handled[0].Load() == 0 || handled[1].Load() == 0 {
		t.Errorf("the processes handled %d and %d events", handled[0].Load(), handled[1].Load())
	}
}

// With several processes the first event of an aggregate may be with another one: what follows it waits, but not for ever, for
// the consumer may have begun in the middle.
func TestRunGapAtTheBegin(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, shared)
	m.publishMany(3, 1)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	if err != nil {
		t.Fatal(err)
	}
	first, err := consumer.Next() // the other process
	if err != nil {
		t.Fatal(err)
	}
	r := m.start(Config{OnGap: GapWait, Shared: true, MaxPause: 50 * time.Millisecond})
	r.log.wait(t, "an event waits for one before it")
	if err := first.Nak(); err != nil { // stops
		t.Fatal(err)
	}
	m.expect(3, 1)
	if err := r.stop(); err != nil {
		t.Error(err)
	}

	m.publish("g", "a1", 7)
	m.publish("h", "a1", 8)
	m.start(Config{OnGap: GapWait, Shared: true, GapPatience: 50 * time.Millisecond})
	m.settled()
	if got := m.effects("a1"); !slices.Equal(got, []string{"g", "h"}) {
		t.Errorf("effects of %v", got)
	}
}

// A pinned consumer cannot be shared.
func TestRunSharedAndPinned(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	consumer, err := m.js.Consumer(t.Context(), m.name, m.name)
	if err != nil {
		t.Fatal(err)
	}
	err = Run(t.Context(), Config{Consumer: consumer, DB: m.pool, Name: "x", Handle: effect, Shared: true})
	if !errors.Is(err, ErrConsumer) || !strings.Contains(err.Error(), "pinned") {
		t.Error(err)
	}
}

// Long work moves its ack deadline: nobody else gets the event meanwhile.
func TestRunSharedLongWork(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = 500 * time.Millisecond }, shared)
	m.publishMany(2, 1)
	var handled atomic.Int64
	began := time.Now()
	handle := func(ctx context.Context, tx pgx.Tx, msg Message) error {
		handled.Add(1)
		for time.Since(began) < 2*time.Second { // the second event waits behind the first
			if _, err := tx.Exec(ctx, `SELECT pg_sleep(0.05)`); err != nil {
				return err
			}
		}
		return effect(ctx, tx, msg)
	}
	m.start(Config{Handle: handle, Shared: true})
	// Two processes that start together can get one event each, and those have no order.
	sandbox.WaitFor(t, limit, "the first event is in work", func() (bool, error) { return handled.Load() > 0, nil })
	m.start(Config{Handle: handle, Shared: true})
	m.expect(2, 1)
	if handled.Load() != 2 {
		t.Errorf("2 events were handled %d times", handled.Load())
	}
}
