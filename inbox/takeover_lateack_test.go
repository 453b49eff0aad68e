package inbox

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// longPin keeps a stall from moving the pin before the test does.
func longPin(c *jetstream.ConsumerConfig) { c.PinnedTTL = time.Hour }

// oldSession is a plain client that plays a session which has lost the pin, and still works on its events.
type oldSession struct {
	*consumerWorld
	consumer jetstream.Consumer
	events   []jetstream.Msg
}

// fetchAndLosePin gives so many events to an oldSession.
func (m *consumerWorld) fetchAndLosePin(events int) *oldSession {
	m.t.Helper()
	consumer, err := m.stream.Consumer(m.t.Context(), m.name)
	m.must(err)
	batch, err := consumer.Fetch(events, jetstream.FetchPriorityGroup("run"), jetstream.FetchMaxWait(limit))
	m.must(err)
	old := &oldSession{consumerWorld: m, consumer: consumer}
	for msg := range batch.Messages() {
		old.events = append(old.events, msg)
	}
	m.must(m.stream.UnpinConsumer(m.t.Context(), m.name, "run"))
	return old
}

// answer sends "+ACK" or "-NAK" for an event. The client library would refuse a second answer.
func (old *oldSession) answer(event int, word string) {
	old.t.Helper()
	_, err := old.nc.RequestWithContext(old.t.Context(), old.events[event].Reply(), []byte(word))
	old.must(err)
}

func (old *oldSession) untilDeliveries(n uint64) {
	old.t.Helper()
	sandbox.WaitFor(old.t, limit, "the successor gets an event", func() (bool, error) {
		info, err := old.consumer.Info(old.t.Context())
		return err == nil && info.Delivered.Consumer >= n, err
	})
}

// The old session has a1 and x. Its successor gets a2, and x once more, and waits for a1. Then the old session finishes
// x and acks it, so that JetStream wants as many acks as the successor has events.
func TestLateAckHidesNoMissingEvent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		id     string // of x
		finish func(m *consumerWorld)
	}{
		"handled": {"x", func(m *consumerWorld) { m.exec(claim, m.name, "x") }},
		"held": {"x", func(m *consumerWorld) {
			m.exec(heldInsert, m.name, "b", "x", m.name, 2, "s", "{}", []byte{}, 1, 3600)
		}},
		"set aside for lack of an id": {"", func(m *consumerWorld) { m.exec(claim, m.name, inboxrow.Unnamed(m.name, 2)) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "handled" {
				sandbox.Raced(t)
			}
			m := openConsumerWorld(t, noRedelivery)
			m.publish("a1", "a", 0)
			m.publish(c.id, "b", 0)
			old := m.fetchAndLosePin(2)
			m.publish("a2", "a", 0)
			var outcomesOfX atomic.Int64
			m.start(Config{Concurrency: 1, Observe: func(msg Message, _ Outcome) {
				if msg.AggregateID == "b" {
					outcomesOfX.Add(1)
				}
			}})
			old.untilDeliveries(3)
			old.answer(1, "-NAK")
			old.untilDeliveries(4)

			c.finish(m)
			old.answer(1, "+ACK")
			waitCalls(t, &outcomesOfX, 1)
			old.answer(0, "-NAK")
			m.settled()
			if got := m.effects(""); !slices.Equal(got, []string{"a1", "a2"}) {
				t.Errorf("the effects are %q", got)
			}
		})
	}
}

// A takeover acks the events that the database has recorded. An event whose id another source has used is none of them.
func TestTakeoverKeepsAnEventWhoseIDCollides(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, noRedelivery)
	publish := func(slot string) {
		msg := m.message("1", slot, 0)
		msg.Header.Set(outbox.HeaderPosition, outbox.FormatPosition(outbox.Origin{Slot: slot, System: "7"}, outbox.Position{CommitLSN: 1}))
		before := m.count()
		sandbox.WaitFor(t, limit, "the duplicate window passes", func() (bool, error) {
			_, err := m.js.PublishMsg(t.Context(), msg)
			return m.count() > before, err
		})
	}
	publish("orders")
	first := m.start(Config{})
	m.settled()
	m.must(first.stop())
	m.must(m.stream.UnpinConsumer(t.Context(), m.name, "run"))

	publish("billing")
	m.start(Config{}) // its first delivery is not the consumer's first, so it counts
	m.settled()
	if dead := m.dead(); len(dead) != 1 || dead[0].ID != "1 from billing@7" {
		t.Errorf("dead: %+v", dead)
	}
}

// The successor's question waits behind a migration, which waits for the transaction of a frozen replica.
func TestTakeoverEvictsWhileItAsksTheDatabase(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, quickAcks, longPin)
	m.keepProductionLimits()
	handle, calls, release := hanging(t)
	frozen := m.start(Config{Handle: handle})
	m.publishMany(2, 1)
	waitCalls(t, calls, 1)
	m.direct = true
	m.start(Config{EvictAfter: time.Millisecond}).log.wait(t, readyText)

	migrated := make(chan error, 1)
	go func() {
		_, err := m.pool.Exec(t.Context(), `ALTER TABLE processed_events ADD COLUMN comment text`)
		migrated <- err
	}()
	m.untilBackend(`wait_event_type = 'Lock' AND query LIKE 'ALTER%'`)
	m.natsProxy.Freeze()
	m.must(m.stream.UnpinConsumer(t.Context(), m.name, "run"))
	m.expect(2, 1)
	m.must(<-migrated)
	m.natsProxy.Thaw()
	release()
	m.must(frozen.stop())
}

// The database refuses a question about an id that its encoding lacks. That must block no other aggregate.
func TestTakeoverWithAnIDThatTheEncodingLacks(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.useEncoding("LATIN1")
	m.publish("€", "a", 0)
	m.publish("e1", "b", 0)
	m.redeliver(2, 1)
	m.serve(Service{Config: Config{FirstPause: time.Minute}})
	m.untilRows("effects", 1)
}
