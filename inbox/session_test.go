package inbox

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// If an ack is lost, the event is delivered again, without a second effect.
func TestRunAckLost(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = time.Second })
	m.publishMany(20, 4)
	var lost atomic.Int64
	m.natsProxy.OnNATS(func(msg sandbox.NATSMessage) sandbox.Action {
		if msg.ToServer && strings.HasPrefix(msg.Subject, "$JS.ACK.") && msg.PayloadBytes > 0 && string(msg.Body) == "+ACK" && lost.Add(1) <= 3 {
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	m.start(Config{})
	m.expect(20, 4)
	if lost.Load() <= 3 {
		t.Errorf("%d acks were seen", lost.Load())
	}
}

// Two handlers get the same event at once, because it is in the stream twice. It has one effect.
func TestRunSameEventAtOnce(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.publish("e0", "", 0)
	began, release := make(chan string, 2), make(chan struct{})
	m.start(Config{Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		began <- msg.ID
		select {
		case <-release:
		case <-ctx.Done():
		}
		return effect(ctx, tx, msg)
	}})
	<-began
	m.publishAgain("e0", "", 0)
	sandbox.WaitFor(t, limit, "the second waits for the first", func() (waits bool, err error) {
		err = m.pool.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')`).Scan(&waits)
		return waits, err
	})
	close(release)
	m.settled()
	if got := m.effects(""); !slices.Equal(got, []string{"e0"}) {
		t.Errorf("effects of %v", got)
	}
}

// The database is unreachable for a while, also for events in work. That is no failure of an event. The runner continues as
// soon as the database is back, however long the pauses after a failure are.
func TestRunDatabaseAway(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for _, batch := range []int{1, 10} {
		t.Run(fmt.Sprint("batch ", batch), func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = time.Second })
			m.keepProductionLimits()
			const events, aggregates = 12, 4
			var working atomic.Int64
			away := make(chan struct{})
			r := m.start(Config{Concurrency: aggregates, Batch: batch, Attempts: 1, FirstPause: time.Hour, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
				working.Add(1)
				select {
				case <-away:
				case <-ctx.Done():
				}
				return effect(ctx, tx, msg)
			}})
			m.publishMany(events, aggregates)
			sandbox.WaitFor(t, limit, "events are in work", func() (bool, error) {
				return working.Load() == aggregates || batch > 1 && working.Load() > 0, nil
			})
			if err := m.pgProxy.Refuse(t.Context(), true); err != nil {
				t.Fatal(err)
			}
			m.pgProxy.Cut()
			close(away)
			since := time.Now()
			sandbox.WaitFor(t, limit, "longer than the ack wait", func() (bool, error) { return time.Since(since) > 1500*time.Millisecond, nil })
			r.log.wait(t, "cannot use the database, trying again")
			if err := m.pgProxy.Refuse(t.Context(), false); err != nil {
				t.Fatal(err)
			}
			m.expect(events, aggregates)
			if dead := m.dead(); len(dead) > 0 {
				t.Errorf("dead: %+v", dead)
			}
			if n := strings.Count(r.log.String(), "cannot use the database"); n > 20 {
				t.Errorf("%d lines about one outage", n)
			}
		})
	}
}

// The broker is unreachable for a while.
func TestRunBrokerAway(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = time.Second })
	m.keepProductionLimits()
	m.start(Config{})
	m.publish("e0", "a0", 1)
	m.expect(1, 1)
	if err := m.natsProxy.Refuse(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	m.natsProxy.Cut()
	m.publish("e1", "a0", 2)
	if err := m.natsProxy.Refuse(t.Context(), false); err != nil {
		t.Fatal(err)
	}
	m.expect(2, 1)
}

// The runner extends the ack deadline during long work, so nobody else gets the event.
func TestRunLongWork(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = 500 * time.Millisecond })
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
	m.start(Config{Handle: handle})
	m.start(Config{Handle: handle})
	m.expect(2, 1)
	if handled.Load() != 2 {
		t.Errorf("2 events were handled %d times", handled.Load())
	}
}

// Many events are delivered twice, and each has one effect.
func TestRunDeliveredTwice(t *testing.T) {
	t.Parallel()
	events := 1000
	if sandbox.Thorough() {
		events = 10_000
	}
	m := openConsumerWorld(t)
	const aggregates = 50
	publishFirst := func(n int) {
		for i := range n {
			_, err := m.js.PublishMsgAsync(m.message(fmt.Sprint("e", i), fmt.Sprint("a", i%aggregates), 1+i/aggregates), jetstream.WithStallWait(limit))
			if err != nil {
				t.Fatal(err)
			}
		}
		<-m.js.PublishAsyncComplete()
	}
	publishFirst(events)
	// JetStream forgets the ids in order, so once it stores the last event again, it also stores the others.
	last := events - 1
	m.publishAgain(fmt.Sprint("e", last), fmt.Sprint("a", last%aggregates), 1+last/aggregates)
	publishFirst(last)
	if n := m.count(); n != uint64(2*events) {
		t.Fatalf("%d messages", n)
	}
	m.start(Config{Batch: 50})
	m.expect(events, aggregates)
}
