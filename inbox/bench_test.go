package inbox

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"
)

// fill stores events of 50 aggregates, without numbers.
func (m *consumerWorld) fill(events int) {
	m.t.Helper()
	for i := range events {
		if _, err := m.js.PublishMsgAsync(m.message(fmt.Sprint("e", i), fmt.Sprint("a", i%50), 0), jetstream.WithStallWait(limit)); err != nil {
			m.t.Fatal(err)
		}
	}
	<-m.js.PublishAsyncComplete()
}

// consumeByHand is a loop as a service would write it without Run.
func consumeByHand(b *testing.B, m *consumerWorld, events int) {
	b.Helper()
	consumer, err := m.js.Consumer(b.Context(), m.name, m.name)
	if err != nil {
		b.Fatal(err)
	}
	messages, err := consumer.Messages()
	if err != nil {
		b.Fatal(err)
	}
	defer messages.Stop()
	for range events {
		msg, err := messages.Next()
		if err != nil {
			b.Fatal(err)
		}
		d, err := receive(msg)
		if err != nil {
			b.Fatal(err)
		}
		err = pgx.BeginFunc(b.Context(), m.pool, func(tx pgx.Tx) error {
			tag, err := tx.Exec(b.Context(), claim, m.name, d.ID)
			if err != nil || tag.RowsAffected() == 0 {
				return err
			}
			return effect(b.Context(), tx, d.Message)
		})
		if err != nil {
			b.Fatal(err)
		}
		if err := msg.DoubleAck(b.Context()); err != nil {
			b.Fatal(err)
		}
	}
}

// consumeByRun does the same with a runner.
func consumeByRun(cfg Config) func(*testing.B, *consumerWorld, int) {
	return func(_ *testing.B, m *consumerWorld, events int) {
		var handled atomic.Int64
		done := make(chan struct{})
		cfg.Handle = func(ctx context.Context, tx pgx.Tx, msg Message) error {
			if handled.Add(1) == int64(events) {
				close(done)
			}
			return effect(ctx, tx, msg)
		}
		m.start(cfg)
		<-done
	}
}

// BenchmarkConsume compares Run with one transaction at a time to a handwritten loop with the same statements, and to
// batches, in turns: go test ./inbox -run '^$' -bench Consume -benchtime 7x
func BenchmarkConsume(b *testing.B) {
	const events = 2000
	ways := []struct {
		name    string
		consume func(*testing.B, *consumerWorld, int)
	}{
		{"by-hand", consumeByHand},
		{"run", consumeByRun(Config{Concurrency: 1})},
		{"run-8", consumeByRun(Config{})},
		{"batches", consumeByRun(Config{Concurrency: 1, Batch: 100})},
	}
	speeds := map[string][]float64{}
	for range b.N {
		for _, way := range ways {
			m := openConsumerWorld(b, func(c *jetstream.ConsumerConfig) {
				if c.MaxAckPending = events; way.name == "by-hand" {
					c.PriorityPolicy, c.PriorityGroups, c.PinnedTTL = jetstream.PriorityPolicyNone, nil, 0
				}
			})
			m.direct = true
			m.fill(events)
			began := time.Now()
			way.consume(b, m, events)
			speeds[way.name] = append(speeds[way.name], events/time.Since(began).Seconds())
			m.settled()
			if n := len(m.effects("")); n != events {
				b.Fatalf("%s: %d effects of %d events", way.name, n, events)
			}
		}
	}
	median := func(name string) float64 {
		all := slices.Sorted(slices.Values(speeds[name]))
		return all[len(all)/2]
	}
	for _, way := range ways {
		b.ReportMetric(median(way.name), "events/s/"+way.name)
	}
	b.ReportMetric(median("run")/median("by-hand"), "run/by-hand")
	b.ReportMetric(median("batches")/median("run"), "batches/run")
}

// BenchmarkOnceInMany shows that an event does not take longer when many were processed before. In turns, it claims a new
// event in an empty table and in tables with 10 million events: one with ids that grow with time, as outbox.Insert makes
// them, and one with random ids, each of which touches another page of the index.
func BenchmarkOnceInMany(b *testing.B) {
	rows := 10_000_000
	if testing.Short() {
		rows = 100_000
	}
	random := `gen_random_uuid()::text`
	ordered := `to_char(i, 'FM00000000') || substr(gen_random_uuid()::text, 9)`
	ways := []struct {
		name string
		rows int
		id   string
		pool *pgxpool.Pool
		took []time.Duration
	}{
		{name: "empty", id: ordered}, {name: "ordered", rows: rows, id: ordered}, {name: "random", rows: rows, id: random},
	}
	for i, way := range ways {
		ways[i].pool = openConsumerWorld(b).pool
		for _, statement := range []string{
			`ALTER TABLE processed_events DROP CONSTRAINT processed_events_pkey`,
			fmt.Sprintf(`INSERT INTO processed_events (consumer, event_id) SELECT 'c', %s FROM generate_series(1, %d) i`, way.id, way.rows),
			`ALTER TABLE processed_events ADD PRIMARY KEY (consumer, event_id)`,
			`VACUUM ANALYZE processed_events`,
			`CHECKPOINT`,
		} {
			if _, err := ways[i].pool.Exec(b.Context(), statement); err != nil {
				b.Fatal(err)
			}
		}
	}
	n := rows
	for b.Loop() {
		n++
		for i := range ways {
			way := &ways[i]
			var id string
			if err := way.pool.QueryRow(b.Context(), `SELECT `+way.id+` FROM (SELECT $1::int) x (i)`, n).Scan(&id); err != nil {
				b.Fatal(err)
			}
			began := time.Now()
			if _, err := way.pool.Exec(b.Context(), claim, "c", id); err != nil {
				b.Fatal(err)
			}
			way.took = append(way.took, time.Since(began))
		}
	}
	for _, way := range ways {
		slices.Sort(way.took)
		b.ReportMetric(float64(way.took[len(way.took)/2].Microseconds()), "µs/"+way.name)
	}
}
