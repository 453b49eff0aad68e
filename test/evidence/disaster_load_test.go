package evidence

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// actSQL makes the function act: a transaction with up to ten events of four aggregates. The row lock on an aggregate makes
// the numbers of its events rise in the order of the commits. The transaction's own id is older than its locks, so the ids do
// not rise in that order.
const actSQL = `
CREATE TABLE aggregate (id text PRIMARY KEY, last bigint NOT NULL);
INSERT INTO aggregate SELECT 'a' || i, 0 FROM generate_series(1, 4) i;
DO $$ BEGIN ALTER TABLE outbox ALTER id SET DEFAULT gen_random_uuid(); EXCEPTION WHEN OTHERS THEN END $$;  -- a number has a default
CREATE FUNCTION act(pause float) RETURNS void LANGUAGE plpgsql AS $$
DECLARE a text; n bigint;
BEGIN
	PERFORM pg_current_xact_id(), pg_sleep(pause * random());
	FOR a IN SELECT id FROM aggregate WHERE random() < 0.5 ORDER BY id LOOP
		FOR i IN 1..1 + floor(random() * 3) LOOP
			UPDATE aggregate SET last = last + 1 WHERE id = a RETURNING last INTO n;
			INSERT INTO outbox (topic, payload, aggregate_id, sequence) VALUES ('order.changed', jsonb_build_object(a, n), a, n);
		END LOOP;
	END LOOP;
	PERFORM pg_sleep(pause * random() / 4);
END $$`

// load are writers that commit events all the time.
type load struct {
	stopping atomic.Bool
	url      atomic.Pointer[string] // of the database; changes with a failover
	writers  sync.WaitGroup
}

func startLoad(t *testing.T, w *harness.World) *load {
	t.Helper()
	w.Exec(actSQL)
	l := &load{}
	l.url.Store(&w.Database)
	l.start(t)
	return l
}

func (l *load) start(t *testing.T) {
	const writers = 4
	l.stopping.Store(false)
	for range writers {
		l.writers.Go(func() {
			for !l.stopping.Load() {
				l.write(t)
				sandbox.LetPass(t, 20*time.Millisecond)
			}
		})
	}
}

// write commits transactions until the connection breaks. It slows down: at a fixed rate, a slow machine would give each
// comparison more rows than the last, and the test would not end.
func (l *load) write(t *testing.T) {
	ctx := t.Context()
	const pause = 150 * time.Millisecond // of a busy application: several transactions run at any time
	conn, err := pgx.Connect(ctx, *l.url.Load())
	if err != nil {
		return
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for rest := time.Duration(0); err == nil && !l.stopping.Load(); rest += 4 * time.Millisecond {
		sandbox.LetPass(t, rest)
		_, err = conn.Exec(ctx, `SELECT act($1)`, pause.Seconds())
	}
}

// stop waits for the last transactions.
func (l *load) stop() {
	l.stopping.Store(true)
	l.writers.Wait()
}

// supervisor starts a relay again whenever it ends.
type supervisor struct {
	stopping chan struct{}
	done     sync.WaitGroup

	mu     sync.Mutex
	relays []*harness.Relay
}

func supervise(t *testing.T, w *harness.World, flags ...string) *supervisor {
	t.Helper()
	s := &supervisor{stopping: make(chan struct{})}
	s.done.Go(func() {
		for {
			r := w.StartCommand(append([]string{"run", "--log-level=info", "--listen="}, flags...)...)
			s.mu.Lock()
			s.relays = append(s.relays, r)
			s.mu.Unlock()
			select {
			case <-s.stopping:
				_ = r.Signal(syscall.SIGTERM) // it may just have ended by itself
				r.Exit()
				return
			case <-r.Done():
			}
			select {
			case <-s.stopping:
				return
			case <-time.After(sandbox.Stretch(200 * time.Millisecond)):
			}
		}
	})
	return s
}

// last returns the relay that was started last.
func (s *supervisor) last() *harness.Relay {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.relays) == 0 {
		return nil
	}
	return s.relays[len(s.relays)-1]
}

// ended returns the log of the last relay that ended by itself.
func (s *supervisor) ended() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := len(s.relays) - 1; i >= 0; i-- {
		if !s.relays[i].Running() {
			return s.relays[i].Log()
		}
	}
	return ""
}

// stop can be called more than once.
func (s *supervisor) stop() {
	s.mu.Lock()
	select {
	case <-s.stopping:
	default:
		close(s.stopping)
	}
	s.mu.Unlock()
	s.done.Wait()
}
