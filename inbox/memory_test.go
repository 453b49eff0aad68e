package inbox

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

// An operator follows the log's advice, and lowers MaxAckPending while far more events are unacked.
func TestLoweredMaxAckPendingStallsNothing(t *testing.T) {
	t.Parallel()
	const events, aggregates = 100, 4
	m := openConsumerWorld(t)
	m.publishMany(events, aggregates)
	m.redeliver(events, 1)
	m.editConsumer(func(c *jetstream.ConsumerConfig) { c.MaxAckPending = 5 })
	r := m.start(Config{})
	m.expect(events, aggregates)
	if strings.Contains(r.log.String(), "raise the stream's limits") {
		t.Error("the log blames the stream's limits")
	}
}

// blockedUntil returns a handler that waits for a channel to be closed.
func blockedUntil(released <-chan struct{}) func(context.Context, pgx.Tx, Message) error {
	return func(ctx context.Context, tx pgx.Tx, msg Message) error {
		select {
		case <-released:
		case <-ctx.Done():
		}
		return effect(ctx, tx, msg)
	}
}

// No partition has 64 MiB waiting, but both together have.
//
// This test and the next are not in the pass with the race detector, where so much memory stalls the tests beside them.
func TestLargeBacklogNamesMaxAckPending(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const events, size = 140, 512 << 10
	m := openUndeployed(t)
	for i := range events {
		msg := m.message(fmt.Sprint("e", i), fmt.Sprint("a", i%2), 0)
		msg.Subject = fmt.Sprint(m.name, ".", i%2, ".x")
		msg.Data = make([]byte, size)
		_, err := m.js.PublishMsg(t.Context(), msg)
		m.must(err)
	}
	released := make(chan struct{})
	r := m.serve(Service{Subjects: []string{m.name + ".{partition:2}.x"}, Handle: blockedUntil(released)})
	r.log.wait(t, "only MaxAckPending limits them")
	close(released)
	m.untilRows("effects", events)
	if n := r.log.count("only MaxAckPending limits them"); n != 1 {
		t.Errorf("%d warnings", n)
	}
}

// The column loads shows which held events a replica has in memory.
func TestHeldEventsHaveABudgetInBytes(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const events, aggregates, mostLoaded = 200, 50, 64 + 200/50 // of 1 MiB each: the budget, and one more queue
	m := openConsumerWorld(t)
	m.exec(`INSERT INTO inbox_held (consumer, aggregate_id, event_id, stream, stream_sequence, subject, headers, payload)
		SELECT $1, 'a' || n % $3, 'e' || n, $1, n, 'x', jsonb_build_object('Relay-Aggregate-Id', ARRAY['a' || n % $3]), repeat('x', 1 << 20)::bytea
		FROM generate_series(0, $2 - 1) n ORDER BY n`, m.name, events, aggregates)
	m.start(Config{Hold: true, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		var loaded int
		if err := tx.QueryRow(ctx, `SELECT count(*) FROM inbox_held WHERE loads > 0`).Scan(&loaded); err != nil {
			return err
		}
		if loaded > mostLoaded {
			t.Errorf("%d held events are in memory, want at most %d", loaded, mostLoaded)
		}
		return effect(ctx, tx, msg)
	}})
	m.untilRows(HeldTable, 0)
	m.expect(events, aggregates)
}
