package inbox

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// untilDelivered waits until JetStream has delivered a sequence, or the runner has logged that it takes no more.
func (m *consumerWorld) untilDelivered(r *running, sequence int) {
	m.t.Helper()
	sandbox.WaitFor(m.t, limit, fmt.Sprint("the delivery of message ", sequence), func() (bool, error) {
		consumer, err := m.stream.Consumer(m.t.Context(), m.name)
		return err == nil && consumer.CachedInfo().Delivered.Stream >= uint64(sequence) || strings.Contains(r.log.String(), "drops those in memory"), err
	})
}

func (m *consumerWorld) untilAckFloor(sequence uint64) {
	m.t.Helper()
	sandbox.WaitFor(m.t, limit, "JetStream forgets the messages", func() (bool, error) {
		consumer, err := m.stream.Consumer(m.t.Context(), m.name)
		return err == nil && consumer.CachedInfo().AckFloor.Stream >= sequence, err
	})
}

// withoutDatabase returns a runner that has handled message 1 and then lost its database, on a stream that keeps four messages.
func withoutDatabase(t *testing.T, filter string) (*consumerWorld, *running) {
	t.Helper()
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) {
		c.MaxAckPending, c.FilterSubject = 4, filter
		c.PinnedTTL = 20 * time.Second // a runner that loses its pin pulls nothing more until the database is back
	})
	m.changeStream(func(c *jetstream.StreamConfig) { c.MaxMsgs = 4 })
	r := m.start(Config{Stream: m.stream, Concurrency: 1})
	m.publishNumbered(0, 1)
	m.expect(1, 1)
	m.must(m.pgProxy.Refuse(t.Context(), true))
	m.pgProxy.Cut()
	return m, r
}

// Each event has its effect or is reported, and JetStream delivers no more than the lanes can hold.
func TestExpiryAfterDelivery(t *testing.T) {
	t.Parallel()
	for name, filter := range map[string]string{"all subjects": "", "a filter": "*.x"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const events, bound = 40, 2*4 + 1
			m, r := withoutDatabase(t, filter)
			for i := 1; i < events; i++ {
				m.publishNumbered(i, 1)
				if m.untilDelivered(r, i+1); i > bound {
					r.log.wait(t, "no events are consumed until")
				}
			}
			consumer, err := m.stream.Consumer(t.Context(), m.name)
			m.must(err)
			if n := consumer.CachedInfo().Delivered.Stream; n > 2*bound {
				t.Errorf("%d messages were delivered", n)
			}
			m.must(m.pgProxy.Refuse(t.Context(), false))
			m.until(fmt.Sprintf(`SELECT bool_and(EXISTS (SELECT FROM effects WHERE sequence = n)
				<> EXISTS (SELECT FROM inbox_expired WHERE n BETWEEN first_sequence AND last_sequence)) FROM generate_series(1, %d) n`, events))
			r.log.wait(t, "before this consumer had handled them")
		})
	}
}

func TestExpiredMessagesInMemory(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	behind := func(t *testing.T) (*consumerWorld, *running) {
		t.Helper()
		t.Parallel()
		m, r := withoutDatabase(t, "")
		for i := 1; i < 8; i++ {
			m.publishNumbered(i, 1)
			m.untilDelivered(r, i+1)
		}
		m.untilAckFloor(4)
		return m, r
	}
	t.Run("have their effects", func(t *testing.T) {
		m, r := behind(t)
		m.must(m.pgProxy.Refuse(t.Context(), false))
		m.untilRows("effects", 8)
		m.expect(8, 1)
		m.expectNoExpiry(r)
	})
	t.Run("are logged by a stop without a database", func(t *testing.T) {
		m, r := behind(t)
		m.must(r.stop())
		r.log.wait(t, "not_in_inbox_expired")
	})
}

// A stop records what has expired, unless another replica has acked it.
func TestStopRecordsExpiredMessages(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	inWork := make(chan struct{}, 1)
	r := m.start(Config{StopTimeout: 1, Handle: func(ctx context.Context, _ pgx.Tx, _ Message) error {
		inWork <- struct{}{}
		<-ctx.Done()
		return ctx.Err()
	}})
	m.publishMany(6, 1)
	<-inWork
	m.untilDelivered(r, 6)
	m.exec(claim, m.name, "e2")
	m.exec(heldInsert, m.name, "a0", "e3", m.name, 4, "x", "{}", []byte{}, 0, 3600)
	m.changeStream(func(c *jetstream.StreamConfig) { c.MaxMsgs = 1 })
	m.untilAckFloor(5)
	m.must(r.stop())
	m.until(`SELECT array_agg(n ORDER BY n) = '{1,2,5}' FROM inbox_expired, generate_series(first_sequence, last_sequence) n`)
}

func TestRaisedMaxAckPendingIsNoOverflow(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.MaxAckPending = 2 })
	broken := set()
	r := m.start(Config{Concurrency: 1, Attempts: 1000, MaxPause: DefaultFirstPause, Handle: failing(broken)})
	m.publishMany(30, 1)
	m.untilDelivered(r, 2)
	m.setFilter("") // and the usual MaxAckPending
	m.untilDelivered(r, 30)
	broken.Store(false)
	m.expect(30, 1)
	if strings.Contains(r.log.String(), "drops those in memory") {
		t.Error("the runner has dropped its messages")
	}
}

func TestSpansOf(t *testing.T) {
	t.Parallel()
	sequences := []uint64{100, 1, 2, 2, 3, 5, 9}
	for most, want := range map[int][]span{
		1: {{1, 100}},
		2: {{1, 9}, {100, 100}},
		3: {{1, 5}, {9, 9}, {100, 100}},
		4: {{1, 3}, {5, 5}, {9, 9}, {100, 100}},
		9: {{1, 3}, {5, 5}, {9, 9}, {100, 100}},
	} {
		if got := spansOf(sequences, most); !slices.Equal(got, want) {
			t.Errorf("at most %d: %v, want %v", most, got, want)
		}
	}
}
