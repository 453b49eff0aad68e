package inbox

import (
	"context"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
)

// openReplicatedConsumerWorld returns a consumerWorld without a consumer. Its stream has three replicas, and keeps only its last message.
func openReplicatedConsumerWorld(t *testing.T) *consumerWorld {
	t.Helper()
	cluster, err := sandbox.StartNATSCluster(t.Context(), sandbox.NATSConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cluster.Close() })
	m := connectConsumerWorld(t, cluster.Nodes()[0].Addr())
	sandbox.WaitFor(t, limit, "the cluster makes the stream", func() (bool, error) {
		ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(time.Second)) // without a leader, nobody answers
		defer cancel()
		m.stream, err = m.js.CreateOrUpdateStream(ctx, jetstream.StreamConfig{Name: m.name, Subjects: []string{m.name + ".>"}, Replicas: 3, MaxMsgs: 1})
		return err == nil, err
	})
	return m
}

// awaitConsumer waits until the consumer's leader answers as wanted, and returns the name of that server.
func (m *consumerWorld) awaitConsumer(what string, wanted func(*jetstream.ConsumerInfo) bool) (leader string) {
	m.t.Helper()
	sandbox.WaitFor(m.t, limit, what, func() (bool, error) {
		ctx, cancel := context.WithTimeout(m.t.Context(), sandbox.Stretch(time.Second))
		defer cancel()
		consumer, err := m.stream.Consumer(ctx, m.name)
		if err != nil {
			return false, err
		}
		info := consumer.CachedInfo()
		leader = info.Cluster.Leader
		return leader != "" && wanted(info), nil
	})
	return leader
}

// moveConsumer gives the consumer another leader, which knows of the deliveries but not of the messages that the filter has skipped.
func (m *consumerWorld) moveConsumer() {
	m.t.Helper()
	former := m.awaitConsumer("the consumer has a leader", func(*jetstream.ConsumerInfo) bool { return true })
	m.awaitConsumer("another server leads the consumer", func(info *jetstream.ConsumerInfo) bool {
		if info.Cluster.Leader == former { // it can win the election again
			m.must(m.nc.PublishRequest("$JS.API.CONSUMER.LEADER.STEPDOWN."+m.name+"."+m.name, nats.NewInbox(), nil))
		}
		return info.Cluster.Leader != former
	})
}

// expiredForStatus returns the number of messages that relay status reports as expired.
func (m *consumerWorld) expiredForStatus() uint64 {
	m.t.Helper()
	state, err := stream.Inspect(m.t.Context(), m.nc, "", m.name)
	m.must(err)
	all, err := (&stream.Reader{Conn: m.nc, Stream: state}).Consumers(m.t.Context())
	m.must(err)
	return all[0].Expired
}

// As TestQuietSubject, also across a change of the consumer's leader.
func TestQuietSubjectOnThreeReplicas(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m := openReplicatedConsumerWorld(t)
	served := func(info *jetstream.ConsumerInfo) bool { return info.NumWaiting > 0 && info.NumAckPending == 0 }
	m.publishOther()
	m.publishOther() // so the consumer begins behind an expired message
	config := ConsumerConfig(m.name)
	config.FilterSubject = "*.x"
	_, err := m.stream.CreateConsumer(t.Context(), config)
	m.must(err)
	first := m.start(Config{Stream: m.stream})
	m.awaitConsumer("it asks for messages", served)
	m.publish("e0", "", 0)
	m.untilRows("effects", 1)
	m.publishOther()
	m.publishOther()
	m.awaitConsumer("it has acked", served)
	if n := m.expiredForStatus(); n != 0 {
		t.Errorf("status reports %d expired messages", n)
	}
	m.expectNoExpiry(first)

	m.moveConsumer()
	second := m.start(Config{Stream: m.stream})
	m.publish("e1", "", 0)
	m.untilRows("effects", 2)
	m.expectNoExpiry(second)

	m.awaitConsumer("nobody asks", func(info *jetstream.ConsumerInfo) bool { return info.NumWaiting == 0 })
	m.publish("missed", "", 0)
	m.publishOther()
	if n := m.expiredForStatus(); n != 1 {
		t.Errorf("status reports %d expired messages, want 1", n)
	}
	m.start(Config{Stream: m.stream})
	m.until(`SELECT array_agg(first_sequence || '-' || last_sequence) = '{7-7}' FROM inbox_expired`)
}
