package inbox

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/limits"
	"github.com/relay/relay/internal/sandbox"
)

// mortal is a variable that turns this program into a consumer which an event kills. Its value is the consumer's name.
const mortal = "INBOX_TEST_MORTAL"

// inBatches is a variable that gives that consumer a HandleBatch.
const inBatches = "INBOX_TEST_BATCHES"

func consumeAndDie(name string) int {
	ctx := limits.With(context.Background(), sandbox.PatientLimits())
	fail := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	fail(err)
	nc, err := nats.Connect(os.Getenv("NATS_URL"), nats.Timeout(sandbox.Patience))
	fail(err)
	js, err := jetstream.New(nc)
	fail(err)
	consumer, err := js.Consumer(ctx, name, name)
	fail(err)
	if os.Getenv(inBatches) != "" {
		fail(Run(ctx, Config{Consumer: consumer, DB: pool, Name: name, HandleBatch: func(ctx context.Context, tx pgx.Tx, batch []Message) error {
			for _, msg := range batch {
				if msg.ID == "e7" {
					fail(syscall.Kill(os.Getpid(), syscall.SIGKILL))
				}
				fail(effect(ctx, tx, msg))
			}
			return nil
		}}))
	}
	fail(Run(ctx, Config{Consumer: consumer, DB: pool, Name: name, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if _, err := tx.Exec(ctx, `SELECT pg_sleep($1)`, map[bool]float64{true: 0.1, false: 0.3}[msg.ID == "e3"]); err != nil {
			return err
		}
		if msg.ID == "e3" { // while the others are in the middle
			fail(syscall.Kill(os.Getpid(), syscall.SIGKILL))
		}
		return effect(ctx, tx, msg)
	}}))
	return 0
}

// An event that ends each process which handles it is dead after a few of them. The events that were in work beside it have
// their effect.
func TestRunEventThatKills(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	t.Run("alone in its aggregate", func(t *testing.T) {
		t.Parallel()
		killedBy(t, "e3", 12, "")
	})
	t.Run("in a batch, after others of its aggregate", func(t *testing.T) {
		t.Parallel()
		killedBy(t, "e7", 3, "1")
	})
}

// killedBy spreads twelve events over so many aggregates, and starts consumers until all are acked. killer is the event at
// which consumeAndDie kills its process: e3 in Handle, and e7 in HandleBatch, which it uses unless batches is empty.
func killedBy(t *testing.T, killer string, aggregates int, batches string) {
	m := openConsumerWorld(t, quick, func(c *jetstream.ConsumerConfig) { c.AckWait = time.Second })
	const events = 12
	m.publishMany(events, aggregates)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	if err != nil {
		t.Fatal(err)
	}
	deaths := 0
	for done := false; !done; {
		p, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{
			Env: []string{mortal + "=" + m.name, inBatches + "=" + batches, "DATABASE_URL=" + m.url, "NATS_URL=" + m.nc.ConnectedUrl()},
		})
		if err != nil {
			t.Fatal(err)
		}
		sandbox.WaitFor(t, limit, "the process dies, or everything is acked", func() (bool, error) {
			info, err := consumer.Info(t.Context())
			done = err == nil && info.AckFloor.Stream == events
			return done || !p.Running(), err
		})
		if !done {
			if deaths++; deaths > suspicious+deadly {
				t.Fatalf("%d processes have ended:\n%s", deaths, p.Tail())
			}
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
	}
	got := m.effects("")
	if slices.Contains(got, killer) || len(got) != events-1 {
		t.Errorf("effects of %v", got)
	}
	if dead := m.dead(); len(dead) != 1 || dead[0].ID != killer || !strings.Contains(dead[0].Reason, "process has ended") {
		t.Errorf("dead: %+v", dead)
	}
	m.until(`SELECT bool_and(sequence > before) FROM (SELECT sequence, lag(sequence, 1, 0::bigint) OVER (PARTITION BY aggregate_id ORDER BY n) before FROM effects) e`)
	// A redelivery to a slow process brings the suspicion forward.
	if most := suspicious - 1 + deadly; deaths < deadly || deaths > most {
		t.Errorf("%d processes have ended, want %d to %d", deaths, deadly, most)
	}
}

// redeliver raises the number of deliveries of all events, as handovers do.
func (m *consumerWorld) redeliver(events, times int) {
	m.t.Helper()
	for range times {
		old := m.fetchAndLosePin(events)
		if len(old.events) != events {
			m.t.Fatalf("%d of %d events were delivered", len(old.events), events)
		}
		for _, msg := range old.events {
			m.must(msg.Nak())
		}
	}
}

// Events with several deliveries stay in their batch. A replica that stops while it handles them leaves no sign of a crash,
// whether its handler finishes or is cancelled.
func TestHandoverIsNoCrash(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const events, aggregates = 40, 4
	for name, stopTimeout := range map[string]time.Duration{"finishes": time.Hour, "is cancelled": time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t, noRedelivery)
			m.publishMany(events, aggregates)
			m.redeliver(events, suspicious-1)
			var calls atomic.Int64
			released := make(chan struct{})
			first := m.start(Config{Stream: m.stream, Concurrency: 1, StopTimeout: stopTimeout, HandleBatch: func(ctx context.Context, tx pgx.Tx, batch []Message) error {
				calls.Add(1)
				select {
				case <-released:
				case <-t.Context().Done():
				}
				if name == "is cancelled" {
					<-ctx.Done()
				}
				return effectOfAll(ctx, tx, batch)
			}})
			waitCalls(t, &calls, 1)
			m.untilRows(DeadTable, aggregates) // a note for the first event of each
			next := m.start(Config{Stream: m.stream, HandleBatch: effectOfAll})
			consumer, err := m.stream.Consumer(t.Context(), m.name)
			m.must(err)
			pin := consumer.CachedInfo().PriorityGroups[0].PinnedClientID
			stopped := make(chan error, 1)
			go func() { stopped <- first.stop() }()
			sandbox.WaitFor(t, limit, "the pin is freed", func() (bool, error) {
				info, err := consumer.Info(t.Context())
				return err == nil && (pin == "" || info.PriorityGroups[0].PinnedClientID != pin), err
			})
			close(released)
			m.must(<-stopped)
			m.expect(events, aggregates)
			if dead := m.dead(); len(dead) > 0 || strings.Contains(next.log.String(), "a process ended") {
				t.Errorf("a crash is reported, dead: %+v", dead)
			}
			m.until(`SELECT count(DISTINCT xmin::text) <= 4 FROM effects`)
		})
	}
}

func effectOfAll(ctx context.Context, tx pgx.Tx, batch []Message) (err error) {
	for _, msg := range batch {
		err = errors.Join(err, effect(ctx, tx, msg))
	}
	return err
}
