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
	m := openMarket(t, noRedelivery)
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
	m := openMarket(t)
	_, err := m.pool.Exec(t.Context(), `INSERT INTO inbox_dead SELECT c, 'e' || n, 'S', n, 's', '{}', '', 'r', 7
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
