package inbox

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// A running consumer handles a dead event once more when somebody asks for that. If the event fails again, it stays dead
// until somebody asks again.
func TestAskRetry(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.publishMany(3, 1)
	var mended atomic.Bool
	var attempts atomic.Int64
	m.start(Config{Attempts: 2, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if msg.ID != "e1" {
			return effect(ctx, tx, msg)
		}
		if attempts.Add(1) > 2 && !mended.Load() {
			panic("still out of stock")
		}
		if !mended.Load() {
			return errors.New("out of stock")
		}
		return effect(ctx, tx, msg)
	}})
	m.settled()
	if dead := m.dead(); len(dead) != 1 || dead[0].Asked || dead[0].Attempts != 2 {
		t.Fatalf("%+v", dead)
	}
	if err := AskRetry(t.Context(), m.pool, m.name, "e9"); !errors.Is(err, ErrNotDead) {
		t.Errorf("an event that is not dead: %v", err)
	}
	again := func() {
		err := pgx.BeginFunc(t.Context(), m.pool, func(tx pgx.Tx) error { // to ask twice is to ask once
			return errors.Join(AskRetry(t.Context(), tx, m.name, "e1"), AskRetry(t.Context(), tx, m.name, "e1"))
		})
		if err != nil {
			t.Error(err)
		}
	}
	again()
	sandbox.WaitFor(t, limit, "it has failed once more", func() (bool, error) {
		dead := m.dead()
		return len(dead) == 1 && !dead[0].Asked && dead[0].Attempts == 3 && strings.Contains(dead[0].Reason, "still out of stock"), nil
	})
	mended.Store(true)
	again()
	sandbox.WaitFor(t, limit, "it is handled", func() (bool, error) { return len(m.dead()) == 0, nil })
	if got := m.effects(""); !slices.Equal(got, []string{"e0", "e2", "e1"}) || attempts.Load() != 4 {
		t.Errorf("effects of %v after %d attempts", got, attempts.Load())
	}
}

// A stop uses up neither the request that it interrupts nor those that wait.
func TestRetryRequestsSurviveARestart(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	_, err := m.pool.Exec(t.Context(), `INSERT INTO inbox_dead SELECT c, 'e' || n, 'S', n, 's', '{"Relay-Aggregate-Id": ["a"]}', '', 'r', 7
		FROM generate_series(11, 8, -1) n, unnest(ARRAY[$1, 'other']) c`, m.name)
	if err != nil {
		t.Fatal(err)
	}
	if n, err := AskRetryAll(t.Context(), m.pool, m.name, nil); n != 4 || err != nil {
		t.Fatal(n, err)
	}
	var busy atomic.Bool
	first := m.start(Config{StopTimeout: time.Millisecond, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if msg.ID == "e9" {
			busy.Store(true)
			<-ctx.Done()
			return ctx.Err()
		}
		return effect(ctx, tx, msg)
	}})
	sandbox.WaitFor(t, limit, "the second retry begins", func() (bool, error) { return busy.Load(), nil })
	for _, e := range m.dead() { // what a crash would leave
		if e.Asked == (e.ID == "e9") {
			t.Errorf("during the retry of e9: %+v", e)
		}
	}
	if err := first.stop(); err != nil {
		t.Fatal(err)
	}
	for _, e := range m.dead() {
		if !e.Asked || e.Attempts != 7 || e.Reason != "r" {
			t.Errorf("after the stop: %+v", e)
		}
	}
	m.start(Config{})
	sandbox.WaitFor(t, limit, "all are handled", func() (bool, error) { return len(m.dead()) == 0, nil })
	if got := m.effects(""); !slices.Equal(got, []string{"e8", "e9", "e10", "e11"}) {
		t.Errorf("effects of %v", got)
	}
}

// askRetries adds dead letters whose retry is asked for. The first letter of an id is its aggregate.
func (m *consumerWorld) askRetries(ids ...string) {
	m.t.Helper()
	m.exec(`INSERT INTO inbox_dead SELECT $1, id, 'S', n, 's', jsonb_build_object('Relay-Aggregate-Id', ARRAY[left(id, 1)]), '', 'r', -1
		FROM unnest($2::text[]) WITH ORDINALITY e (id, n)`, m.name, ids)
}

// hangingAt returns a handler that hangs for these events until release is closed, and counts how often it has begun to.
func hangingAt(release <-chan struct{}, hung *atomic.Int64, ids ...string) func(context.Context, pgx.Tx, Message) error {
	return func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if slices.Contains(ids, msg.ID) {
			hung.Add(1)
			select {
			case <-release:
			case <-ctx.Done():
			}
		}
		return effect(ctx, tx, msg)
	}
}

func TestHungRetryDelaysOnlyItsAggregate(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.askRetries("a1", "a2", "b1", "b2")
	release := make(chan struct{})
	m.start(Config{Handle: hangingAt(release, &atomic.Int64{}, "a1")})
	m.untilRows("effects", 2)
	close(release)
	m.untilRows("effects", 4)
	if got := m.effects(""); !slices.Equal(got, []string{"b1", "b2", "a1", "a2"}) {
		t.Errorf("effects of %v", got)
	}
}

// Retries count against Concurrency, and hung ones leave half of it to new events.
func TestRetriesShareTheConcurrency(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.askRetries("a1", "b1")
	release, hung := make(chan struct{}), &atomic.Int64{}
	r := m.start(Config{Concurrency: 2, Handle: hangingAt(release, hung, "a1", "b1", "c1", "d1")})
	r.log.wait(t, "a retry is slow")
	m.publish("e1", "e", 0)
	m.untilRows("effects", 1)
	m.publish("c1", "c", 0)
	m.publish("d1", "d", 0)
	waitCalls(t, hung, 2)
	m.until(`(SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'
		AND state_change < now() - interval '200 ms') >= 2`)
	if n := hung.Load(); n != 2 {
		t.Errorf("%d handlers run at once", n)
	}
	close(release)
	m.untilRows("effects", 5)
}
