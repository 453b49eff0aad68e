package inbox

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

func (m *consumerWorld) publishPartitioned(i, aggregates, partitions int) {
	m.t.Helper()
	aggregate := fmt.Sprint("a", i%aggregates)
	msg := m.message(fmt.Sprint("e", i), aggregate, 1+i/aggregates)
	msg.Subject = fmt.Sprintf("%s.%d.order.created", m.name, outbox.PartitionOf(aggregate, partitions))
	_, err := m.js.PublishMsg(m.t.Context(), msg)
	m.must(err)
}

// Replicas share the partitions when they come, and take over when one goes. Each aggregate keeps its order meanwhile.
func TestPartitions(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.subject = m.name + ".{partition:4}.{topic}"
	const aggregates = 16
	events := 0
	round := func() {
		for range aggregates {
			m.publishPartitioned(events, aggregates, 4)
			events++
		}
	}
	var handled [3]atomic.Int64
	var replicas []*running
	for i := range handled {
		replicas = append(replicas, m.start(Config{Stream: m.stream, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			handled[i].Add(1)
			return effect(ctx, tx, msg)
		}}))
		round()
	}
	sandbox.WaitFor(t, limit, "all replicas work on one round", func() (bool, error) {
		m.untilRows("effects", events)
		for i := range handled {
			handled[i].Store(0)
		}
		round()
		m.untilRows("effects", events)
		return handled[0].Load()*handled[1].Load()*handled[2].Load() > 0, nil
	})
	for _, r := range replicas[:2] {
		round()
		m.must(r.stop())
	}
	round()
	m.untilRows("effects", events)
	m.until(`SELECT bool_and(sequence = due) FROM (SELECT sequence, row_number() OVER (PARTITION BY aggregate_id ORDER BY n) due FROM effects) e`)

	if _, err := CreatePartitions(t.Context(), m.stream, ConsumerConfig("x"), "outbox.{partition}"); !errors.Is(err, outbox.ErrTemplate) {
		t.Errorf("a subject without partitions: %v", err)
	}
	if _, err := CreatePartitions(t.Context(), m.stream, jetstream.ConsumerConfig{}, m.subject); !errors.Is(err, ErrConfig) {
		t.Errorf("a consumer without a name: %v", err)
	}
}

// A replica leaves no partition to one that does not have it, and both say that they differ.
func TestReplicasWithDifferentPartitions(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	var replicas []*running
	for _, partitions := range []int{1, 3} {
		m.subject = fmt.Sprintf("%s.{partition:%d}.{topic}", m.name, partitions)
		replicas = append(replicas, m.start(Config{Stream: m.stream}))
	}
	for _, r := range replicas {
		r.log.wait(t, "another number of partitions")
	}
	const events = 16
	for i := range events {
		m.publishPartitioned(i, events, 3)
	}
	m.untilRows("effects", events)
}
