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

// Replicas share the partitions when they come, and take over when one goes. Each aggregate keeps its order meanwhile.
func TestPartitions(t *testing.T) {
	t.Parallel()
	m := openMarket(t)
	m.subject = m.name + ".{partition:4}.{topic}"
	const aggregates = 16
	events := 0
	round := func() {
		for range aggregates {
			aggregate := fmt.Sprint("a", events%aggregates)
			msg := m.message(fmt.Sprint("e", events), aggregate, 1+events/aggregates)
			msg.Subject = fmt.Sprintf("%s.%d.order.created", m.name, outbox.PartitionOf(aggregate, 4))
			_, err := m.js.PublishMsg(t.Context(), msg)
			m.must(err)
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
