package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

func smallWindow(c *jetstream.ConsumerConfig) { c.MaxAckPending = 10 }

func TestRunNamesTheAggregateThatFillsMaxAckPending(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, smallWindow)
	m.publishMany(12, 1)
	r := m.start(Config{FirstPause: time.Hour, Handle: failing(set())})
	r.log.wait(t, "one aggregate fills the consumer's window")
	r.log.wait(t, "aggregate_id=a0")
}

// More events than MaxAckPending wait behind a failing one, and the other aggregates go on. They follow when it has
// succeeded.
func TestHoldFreesMaxAckPending(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for _, batch := range []int{1, 10} {
		t.Run(fmt.Sprint("batch ", batch), func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t, smallWindow)
			m.publishMany(50, 1)
			m.publish("other", "b", 0)
			broken := set()
			m.start(Config{Hold: true, Batch: batch, Attempts: 1000, MaxPause: 50 * time.Millisecond, Handle: failing(broken, "e1")})
			m.settled()
			if got := m.effects(""); !slices.Equal(got, []string{"e0", "other"}) {
				t.Errorf("effects of %v", got)
			}
			broken.Store(false)
			m.untilRows(HeldTable, 0)
			m.exec(`DELETE FROM effects WHERE event_id = 'other'`)
			m.expect(50, 1)
		})
	}
}

// In an outage of the handler the first event of each aggregate dies, and nothing overtakes it. A replica without Hold keeps
// that order and drains the table, after which release 0.3.0 can take over. The tables begin as that release made them.
func TestHoldRolloutAndDrain(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.oldTables()
	const events, aggregates = 60, 3
	publish := func(from, to int) {
		for i := from; i < to; i++ {
			m.publishNumbered(i, aggregates)
		}
		m.settled()
	}
	before := m.start(Config{Stream: m.stream})
	publish(0, 6)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	if err := Run(t.Context(), Config{Consumer: consumer, DB: m.pool, Name: m.name, Handle: effect, Hold: true}); !errors.Is(err, ErrTables) {
		t.Errorf("Hold without its table: %v", err)
	}
	m.exec(DDL())
	publish(6, 9)
	m.must(before.stop())

	holding := m.start(Config{Stream: m.stream, Hold: true, Attempts: 3, Handle: failing(set())})
	publish(9, 30)
	m.untilRows(DeadTable, aggregates)
	m.untilRows(HeldTable, 21-aggregates)
	m.must(holding.stop())

	draining := m.start(Config{Stream: m.stream})
	publish(30, events)
	if got := m.effects(""); len(got) != 9 {
		t.Errorf("effects of %v", got)
	}
	m.must(draining.stop())
	_, err = AskRetryAll(t.Context(), m.pool, m.name, nil)
	m.must(err)
	m.start(Config{})
	m.untilRows(HeldTable, 0)
	m.expect(events, aggregates)
}

// A discarded event never has an effect, and releases those behind it. Ids that the table cannot take hold up nothing else.
func TestDiscard(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	long := noise(4000)
	m.publish("e0", long, 0)
	m.publish("e1", long, 0)
	m.publish("\xff", "b", 0)
	m.publish("e2", "b", 0)
	m.start(Config{Hold: true, Attempts: 2, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if msg.ID == "e0" {
			return ErrPermanent
		}
		if msg.ID == "e1" && (msg.AggregateID != long || string(msg.Data) != `{"n":1}` || msg.StreamSequence != 2) {
			t.Errorf("held as %+v", msg)
		}
		return effect(ctx, tx, msg)
	}})
	m.settled()
	m.untilRows(HeldTable, 2)
	for _, dead := range m.dead() {
		m.must(Discard(t.Context(), m.pool, m.name, dead.ID))
	}
	m.untilRows("effects", 2)
	m.publishAgain("e0", long, 0)
	m.settled()
	if err := Discard(t.Context(), m.pool, m.name, "e0"); !errors.Is(err, ErrNotDead) || len(m.dead()) > 0 || len(m.effects("")) != 2 {
		t.Errorf("%v, effects of %v, dead: %+v", err, m.effects(""), m.dead())
	}
	m.untilRows("inbox_discarded", 2)
}

func TestRunRefusesSettingsThatExcludeEachOther(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	for says, cfg := range map[string]Config{
		"Partitions":  {Partitions: []jetstream.Consumer{consumer}},
		"HandleBatch": {HandleBatch: effects},
		"Shared":      {Shared: true, Hold: true},
		"GapWait":     {OnGap: GapWait, Hold: true},
		"Timeout":     {Timeout: -1},
	} {
		cfg.Consumer, cfg.DB, cfg.Name, cfg.Handle = consumer, m.pool, m.name, effect
		if err := Run(t.Context(), cfg); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), says) {
			t.Errorf("%s: %v", says, err)
		}
	}
}
