package inbox

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

func (m *consumerWorld) changeStream(change func(*jetstream.StreamConfig)) {
	m.t.Helper()
	cfg := m.stream.CachedInfo().Config
	change(&cfg)
	_, err := m.js.UpdateStream(m.t.Context(), cfg)
	m.must(err)
}

func (m *consumerWorld) setFilter(filter string) {
	m.t.Helper()
	cfg := ConsumerConfig(m.name)
	cfg.FilterSubject = filter
	_, err := m.stream.UpdateConsumer(m.t.Context(), cfg)
	m.must(err)
}

// publishOther stores a message on another subject than that of the events.
func (m *consumerWorld) publishOther() {
	m.t.Helper()
	_, err := m.js.Publish(m.t.Context(), m.name+".other", nil)
	m.must(err)
}

func (m *consumerWorld) expectNoExpiry(replicas ...*running) {
	m.t.Helper()
	for i, r := range replicas {
		m.must(r.stop())
		if strings.Contains(r.log.String(), "have left the stream") {
			m.t.Errorf("replica %d reports expired messages", i)
		}
	}
	m.untilRows(ExpiredTable, 0)
}

// openQuietConsumerWorld returns a replica that has handled sequence 1. Sequences 2 and 3 have another subject, and the stream
// keeps only the last of them.
func openQuietConsumerWorld(t *testing.T) (*consumerWorld, *running) {
	t.Helper()
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.FilterSubject = "*.x" })
	m.changeStream(func(c *jetstream.StreamConfig) { c.MaxMsgs = 1 })
	replica := m.start(Config{Stream: m.stream})
	m.publishMany(1, 1)
	m.untilRows("effects", 1)
	m.publishOther()
	m.publishOther()
	return m, replica
}

// Other subjects come and expire while a consumer's own is quiet. That is no loss, neither while it runs nor at a restart. A
// message that expires while it is stopped is one.
func TestQuietSubject(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m, first := openQuietConsumerWorld(t)
	m.expectNoExpiry(first)

	second := m.start(Config{Stream: m.stream})
	m.publish("e1", "", 0)
	m.untilRows("effects", 2)
	m.expectNoExpiry(second)

	m.publish("missed", "", 0)
	m.publishOther()
	m.start(Config{Stream: m.stream})
	m.until(`SELECT array_agg(first_sequence || '-' || last_sequence) = '{5-5}' FROM inbox_expired`)
}

// stoppedAfterInfo stops a replica at the moment when it has learned the consumer's position.
type stoppedAfterInfo struct {
	jetstream.Consumer
	stop context.CancelFunc
}

func (c stoppedAfterInfo) Info(ctx context.Context) (*jetstream.ConsumerInfo, error) {
	defer c.stop()
	return c.Consumer.Info(ctx)
}

// idleSession returns a session before its run. It knows no history, like a replica that started long ago, and now
// takes a partition over.
func (m *consumerWorld) idleSession() (*session, source) {
	m.t.Helper()
	consumer, err := m.stream.Consumer(m.t.Context(), m.name)
	m.must(err)
	sandbox.WaitFor(m.t, limit, "no replica asks for messages", func() (bool, error) {
		info, err := consumer.Info(m.t.Context())
		return err == nil && info.NumWaiting == 0, err
	})
	from := source{consumer: consumer, info: consumer.CachedInfo()}
	s := m.idleService(Config{Stream: m.stream})
	return s.newSession(from, s.Log), from
}

// In a rolling deployment, a replica can be stopped just as it takes a quiet partition over. It must still read how far
// the other replicas have come, before it reports a loss.
func TestStopDuringTheFirstLook(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m, first := openQuietConsumerWorld(t)
	m.must(first.stop())
	// A replica that stops has only a second to save that it was caught up, which a busy machine can exceed.
	earlier, from := m.idleSession()
	_, err := earlier.saveHistory(t.Context(), observation{first: from.info, last: from.info, caughtUp: 3})
	m.must(err)
	reported := func() (spans string) {
		r, from := m.idleSession()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		r.consumer = stoppedAfterInfo{r.consumer, stop}
		r.newExpiryWatch(ctx, from)
		const recorded = `SELECT coalesce(string_agg(first_sequence || '-' || last_sequence, ','), '') FROM inbox_expired`
		m.must(m.pool.QueryRow(t.Context(), withoutNeighbours(recorded)).Scan(&spans))
		return spans
	}

	if spans := reported(); spans != "" {
		t.Fatalf("the sequences %s count as expired, although the consumer has missed nothing", spans)
	}
	m.publish("missed", "", 0)
	m.publishOther()
	if spans := reported(); spans != "4-4" {
		t.Errorf("the sequences %q count as expired, want 4-4", spans)
	}
}

// countsPulls notes how often a session begins to pull, and refuses that.
type countsPulls struct {
	jetstream.Consumer
	pulls int
}

func (c *countsPulls) Messages(...jetstream.PullMessagesOpt) (jetstream.MessagesContext, error) {
	c.pulls++
	return nil, errors.New("no pull request may be sent")
}

// A pull request moves the consumer past what has expired. If a stop has prevented the first look, no replica could
// notice that loss afterwards.
func TestStopBeforeTheFirstLook(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	r, from := openConsumerWorld(t).idleSession()
	consumer := &countsPulls{Consumer: r.consumer}
	r.consumer = consumer
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if err := r.run(stopped, from); consumer.pulls != 0 {
		t.Errorf("the stopped replica pulls without a look: %v", err)
	}
}

// A newer replica adds a filter, and this one is stopped when its deliveries jump for the first time.
func TestStopDuringAJump(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	r, _ := m.idleSession()
	m.setFilter("*.x")
	stopped, stop := context.WithCancel(t.Context())
	stop()
	if expired, known := r.jumpIsExpiry(stopped, &delivery{}); expired || !known {
		t.Error("the messages that the filter skips count as expired")
	}
}

// A running consumer needs no history to know that a quiet subject has missed nothing.
func TestQuietSubjectWithOldTables(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.FilterSubject = "*.x" })
	m.changeStream(func(c *jetstream.StreamConfig) { c.MaxMsgs = 1 })
	m.oldTables()
	r := m.start(Config{Stream: m.stream})
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	sandbox.WaitFor(t, limit, "it asks for messages", func() (bool, error) {
		info, err := consumer.Info(t.Context())
		return err == nil && info.NumWaiting > 0, err
	})
	for range 3 {
		m.publishOther()
	}
	m.must(r.stop()) // which looks once more
	if strings.Contains(r.log.String(), "have left the stream") {
		t.Error("it reports expired messages")
	}
}

// The oldest messages expire between the creation of a consumer and its first delivery.
func TestFirstStartAtTheEdge(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, withStream := range map[string]bool{"with Stream": true, "without": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			m.publishMany(4, 4)
			m.must(m.stream.DeleteConsumer(t.Context(), m.name))
			_, err := m.stream.CreateConsumer(t.Context(), ConsumerConfig(m.name))
			m.must(err)
			m.changeStream(func(c *jetstream.StreamConfig) { c.MaxMsgs = 2 })
			cfg := Config{}
			if withStream {
				cfg.Stream = m.stream
			}
			r := m.start(cfg)
			m.untilRows("effects", 2)
			m.expectNoExpiry(r)
		})
	}
}

// Deliveries jump when a newer replica adds a filter, and once more after the filter is removed.
func TestChangedFilterIsNoExpiry(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	first := m.start(Config{Stream: m.stream})
	m.publish("e0", "", 0)
	m.untilRows("effects", 1)
	m.setFilter("*.x")
	m.publishOther()
	m.publish("e1", "", 0)
	m.untilRows("effects", 2)
	m.expectNoExpiry(first)

	m.publishOther()
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	if _, err := consumer.Next(jetstream.FetchPriorityGroup("run"), jetstream.FetchMaxWait(time.Second)); err == nil { // JetStream skips it
		t.Fatal("the filter lets another subject through")
	}
	m.setFilter("")
	second := m.start(Config{Stream: m.stream})
	m.until(`SELECT jsonb_array_length(history->'filters') = 3 FROM inbox_consumers`)
	m.publish("e2", "", 0)
	m.untilRows("effects", 3)
	m.expectNoExpiry(second)
}
