package inbox

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

// Two replicas have had an event before, and one of them commits while the third has it. No row is left that a retry could
// apply again, also with the tables of release 0.3.0.
func TestRollingDeployLeavesNothingToRetry(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) {
		c.MaxAckPending, c.PriorityPolicy, c.PriorityGroups, c.PinnedTTL = 1, jetstream.PriorityPolicyNone, nil, 0
	})
	m.oldTables()
	m.publish("e0", "a0", 0)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	for range suspicious - 1 {
		msg, err := consumer.Next()
		m.must(err)
		m.must(msg.Nak())
	}
	slow, err := m.pool.Begin(t.Context())
	m.must(err)
	_, err = Once(t.Context(), slow, m.name, "e0", func(ctx context.Context, tx pgx.Tx) error { return effect(ctx, tx, Message{ID: "e0"}) })
	m.must(err)
	m.start(Config{})
	m.until(`EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock')`)
	m.must(slow.Commit(t.Context()))
	m.settled()
	if dead, got := m.dead(), m.effects(""); len(dead) > 0 || len(got) != 1 {
		t.Errorf("effects of %v, dead: %+v", got, dead)
	}
}

// A crash note can remain in inbox_dead after its event has had its effect. A retry must then skip the handler, because
// the event is claimed. The event of a dead letter is claimed too, but has had no effect, so its retry
// runs the handler.
func TestRetryOfANote(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	for _, c := range []struct {
		id, reason       string
		claimed, handles bool
	}{
		{"stale", inboxrow.NoteMark + processEnded(3).Error(), true, false},
		{"stale, of release 0.3.0", processEnded(1).Error(), true, false},
		{"open", inboxrow.NoteMark + processEnded(1).Error(), false, true},
		{"deadly", processEnded(deadly).Error(), true, true},
		{"pruned", "out of stock", false, true},
		{"lookalike", reasonText(errors.New(inboxrow.NoteMark)), true, true},
	} {
		m.exec(`INSERT INTO inbox_dead VALUES ($1, $2, 'S', 1, 's', '{}', '', $3, 1)`, m.name, c.id, c.reason)
		if c.claimed {
			m.exec(claim, m.name, c.id)
		}
		err := Retry(t.Context(), m.pool, m.name, c.id, effect)
		if handled := slices.Contains(m.effects(""), c.id); handled != c.handles || errors.Is(err, ErrNotDead) == c.handles || len(m.dead()) > 0 {
			t.Errorf("%s: handled %t, %v, dead: %+v", c.id, handled, err, m.dead())
		}
	}
	m.exec(`INSERT INTO inbox_dead VALUES ($1, 'stale', 'S', 1, 's', '{}', '', $2, 1)`, m.name, inboxrow.NoteMark)
	m.start(Config{})
	m.untilRows(DeadTable, 0)
}

// A retry beside a hung handler stops no other aggregate.
func TestRetryBesideAHungHandler(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.exec(`INSERT INTO inbox_dead VALUES ($1, 'dead', 'S', 1, 's', '{}', '', 'r', 1)`, m.name)
	var hangs atomic.Bool
	m.start(Config{StopTimeout: 1, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if msg.ID == "hung" {
			hangs.Store(true)
			<-ctx.Done()
		}
		return effect(ctx, tx, msg)
	}})
	m.publish("hung", "h", 0)
	sandbox.WaitFor(t, limit, "the handler hangs", func() (bool, error) { return hangs.Load(), nil })
	m.must(AskRetry(t.Context(), m.pool, m.name, "dead"))
	m.untilRows(DeadTable, 0)
	m.publishMany(10, 2)
	m.untilRows("effects", 11)
}

// A note, unlike a dead letter, has not raised the last number of its aggregate. Whatever settles it does.
func TestSettledNoteLeavesNoGap(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.exec(`INSERT INTO inbox_sequences (consumer, aggregate_id, sequence) VALUES ($1, 'retried', 1), ($1, 'discarded', 1)`, m.name)
	m.exec(`INSERT INTO inbox_dead SELECT $1, a, 'S', 1, 's', jsonb_build_object('Relay-Aggregate-Id', ARRAY[a], 'Relay-Sequence', ARRAY['2']),
		'', $2, 1 FROM unnest('{retried,discarded}'::text[]) a`, m.name, inboxrow.NoteMark)
	m.must(Retry(t.Context(), m.pool, m.name, "retried", effect))
	m.must(Discard(t.Context(), m.pool, m.name, "discarded"))
	m.publish("e1", "retried", 3)
	m.publish("e2", "discarded", 3)
	m.start(Config{RefuseGaps: true})
	m.settled()
	if dead := m.dead(); len(dead) > 0 {
		t.Errorf("%+v", dead)
	}
}
