package inbox

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

// settingHandler gives an event its effect, and leaves a setting in the session.
func settingHandler(statement string) func(context.Context, pgx.Tx, Message) error {
	return func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if err := effect(ctx, tx, msg); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, statement)
		return err
	}
}

// Every handler leaves its connection unable to reach the inbox. No event pays for that with its only attempt.
func TestHandlersSetWithoutLocal(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for _, statement := range []string{`SET search_path = tenant`, `SET ROLE pg_monitor`} {
		t.Run(statement, func(t *testing.T) {
			t.Parallel()
			onBothPools(t, func(t *testing.T, m *consumerWorld, db DB) {
				observer := m.withOwnPool()
				m.publishMany(30, 3)
				r := m.serve(Service{Handle: settingHandler(statement), Config: Config{DB: db, Attempts: 1}})
				observer.untilRows("effects", 30)
				observer.expect(30, 3)
				if n := strings.Count(r.log.String(), "use SET LOCAL"); n != 1 {
					t.Errorf("the log advises SET LOCAL %d times", n)
				}
			})
		})
	}
}

// Behind a pooler the setting stays in the server's session, which closing the client's connection does not end.
func TestSetWithoutLocalBehindPgBouncer(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.publishMany(30, 3)
	m.serve(Service{
		DatabaseURL: m.behindPgBouncer() + "&default_query_exec_mode=cache_describe",
		Handle:      settingHandler(`SET search_path = tenant`), Config: Config{Attempts: 1},
	})
	m.expect(30, 3)
}

// The first statement that meets the changed session is that of a dead letter's retry, or of the dead letter that a
// handler's commit calls for.
func TestSetWithoutLocalAndDeadLetters(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	onBothPools(t, func(t *testing.T, m *consumerWorld, db DB) {
		observer := m.withOwnPool()
		m.publishMany(4, 1)
		broken := set()
		var calls atomic.Int64
		m.serve(Service{Config: Config{DB: db, Attempts: 1}, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			if !broken.Load() {
				return settingHandler(`SET search_path = tenant`)(ctx, tx, msg)
			}
			_, err := tx.Exec(ctx, `SET search_path = tenant; COMMIT`)
			return fmt.Errorf("call %d fails; its commit has returned %w", calls.Add(1), err)
		}})
		observer.untilRows("inbox_dead", 4)
		broken.Store(false)
		_, err := AskRetryAll(t.Context(), observer.pool, m.name, nil)
		m.must(err)
		observer.untilRows("inbox_dead", 0)
		if got := observer.effects(""); !slices.Equal(got, []string{"e0", "e1", "e2", "e3"}) {
			t.Errorf("the effects are %q", got)
		}
	})
}

// withOwnPool returns the consumerWorld with connections that no handler uses.
func (m *consumerWorld) withOwnPool() *consumerWorld {
	m.t.Helper()
	observer := *m
	var err error
	observer.pool, err = pgxpool.New(m.t.Context(), m.url)
	m.must(err)
	m.t.Cleanup(observer.pool.Close)
	return &observer
}
