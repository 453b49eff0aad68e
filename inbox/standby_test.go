package inbox

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// One of several runners on a consumer works, and the others stand by. When it stops, or loses its connection while it
// works, the next one takes over. The order holds.
func TestRunStandby(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, end := range map[string]func(*consumerWorld, *running) error{
		"stops": func(_ *consumerWorld, r *running) error { return r.stop() },
		"is cut off": func(m *consumerWorld, _ *running) error {
			defer m.natsProxy.Cut()
			return m.natsProxy.Refuse(m.t.Context(), true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			m.keepProductionLimits()
			const events, aggregates = 400, 8
			m.publishMany(events/2, aggregates)
			handle := func(who *atomic.Int64) func(context.Context, pgx.Tx, Message) error {
				return func(ctx context.Context, tx pgx.Tx, msg Message) error {
					who.Add(1)
					return effect(ctx, tx, msg)
				}
			}
			var one, other atomic.Int64
			first := m.start(Config{Handle: handle(&one)})
			sandbox.WaitFor(t, limit, "the first one works", func() (bool, error) { return one.Load() > 0, nil })
			m.direct = true
			second := m.start(Config{Handle: handle(&other)})
			m.expect(events/2, aggregates)
			if n := other.Load(); n != 0 {
				t.Errorf("the standby has handled %d events", n)
			}
			if err := end(m, first); err != nil {
				t.Fatal(err)
			}
			for i := events / 2; i < events; i++ {
				m.publishNumbered(i, aggregates)
			}
			m.expect(events, aggregates)
			if other.Load() == 0 || strings.Contains(second.log.String(), "are still not done") {
				t.Errorf("the standby has handled %d events:\n%s", other.Load(), second.log)
			}
		})
	}
}

// A runner that loses its connection for longer than its pin lasts is replaced. An event waits for a retry meanwhile. The
// runner gives it back when it is connected again, and the next runner handles it before the events that follow.
func TestRunReplacedKeepsOrder(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, quick, func(c *jetstream.ConsumerConfig) { c.AckWait = 6 * time.Second })
	m.keepProductionLimits()
	var tries atomic.Int64
	first := m.start(Config{FirstPause: time.Hour, MaxPause: time.Hour, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if tries.Add(1) == 1 {
			return errors.New("out of stock")
		}
		return effect(ctx, tx, msg)
	}})
	m.publishNumbered(0, 1)
	first.log.wait(t, "an event failed, trying again")
	m.direct = true
	second := m.start(Config{})
	m.natsProxy.Freeze()
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	if err != nil {
		t.Fatal(err)
	}
	sandbox.WaitFor(t, limit, "the pin is free", func() (bool, error) {
		info, err := consumer.Info(t.Context())
		return err == nil && info.PriorityGroups[0].PinnedClientID == "", err
	})
	m.publishNumbered(1, 1)
	second.log.wait(t, "delivered earlier and are not done")
	m.natsProxy.Thaw()
	m.expect(2, 1)
	if strings.Contains(second.log.String(), "are still not done") {
		t.Error("the second one has waited in vain")
	}
	first.log.wait(t, "stands by")
}

// A runner that was replaced for a moment continues at once, even if one of its handlers hangs.
func TestRunReplacedWhileAHandlerHangs(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = time.Second })
	m.keepProductionLimits()
	hangs, release := make(chan struct{}, 1), make(chan struct{})
	r := m.start(Config{Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if msg.ID == "e0" {
			hangs <- struct{}{}
			<-release
		}
		return effect(ctx, tx, msg)
	}})
	m.publishNumbered(0, 2)
	<-hangs
	if err := m.stream.UnpinConsumer(t.Context(), m.name, "run"); err != nil {
		t.Fatal(err)
	}
	m.publishNumbered(1, 2)
	r.log.wait(t, "stands by")
	sandbox.WaitFor(t, limit, "the other aggregate goes on", func() (bool, error) { return len(m.effects("a1")) == 1, nil })
	close(release)
	m.expect(2, 2)
}
