package inbox

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// dead returns the events that the consumer has set aside.
func (m *consumerWorld) dead() []DeadEvent {
	m.t.Helper()
	dead, err := Dead(m.t.Context(), m.pool, m.name, 100)
	if err != nil {
		m.t.Fatal(err)
	}
	return dead
}

// An event that fails each time is dead after its last attempt, whatever the failure. It has a reason, and no effect.
func TestRunSetsAside(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, c := range map[string]struct {
		handle func(context.Context, pgx.Tx) error
		reason []string
	}{
		"a panic": {
			func(context.Context, pgx.Tx) error { panic("out of mind") },
			[]string{"the handler panics: out of mind", "dead_test.go"},
		},
		"a commit that is refused": {
			func(ctx context.Context, tx pgx.Tx) error {
				_, err := tx.Exec(ctx, `INSERT INTO sold VALUES (1), (1)`)
				return err
			},
			[]string{"23505"},
		},
		"an error that is passed over": {
			func(ctx context.Context, tx pgx.Tx) error {
				_, _ = tx.Exec(ctx, `SELECT 1/0`)
				return nil
			},
			[]string{"rollback"},
		},
		"a deadline of its own": {
			func(ctx context.Context, tx pgx.Tx) error {
				ctx, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
				defer cancel()
				_, err := tx.Exec(ctx, `SELECT pg_sleep(10)`)
				return err
			},
			[]string{"deadline exceeded"},
		},
		"a connection that the event loses": {
			func(ctx context.Context, tx pgx.Tx) error {
				_, err := tx.Exec(ctx, `SELECT pg_terminate_backend(pg_backend_pid())`)
				return err
			},
			[]string{"57P01"},
		},
		"what trying again does not change": {
			func(context.Context, pgx.Tx) error { return fmt.Errorf("out of range: %w", ErrPermanent) },
			[]string{"out of range"},
		},
		"a reason that is no text": {
			func(context.Context, pgx.Tx) error { return errors.New("out of \xff\x00 stock") },
			[]string{"out of \uFFFD\uFFFD stock"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t, noRedelivery)
			if _, err := m.pool.Exec(t.Context(), `CREATE TABLE sold (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)`); err != nil {
				t.Fatal(err)
			}
			m.publishMany(2, 1)
			var attempts atomic.Int64
			m.start(Config{Attempts: 3, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
				if err := effect(ctx, tx, msg); err != nil || msg.ID != "e0" {
					return err
				}
				attempts.Add(1)
				return c.handle(ctx, tx)
			}})
			m.settled()
			if got := m.effects(""); !slices.Equal(got, []string{"e1"}) {
				t.Errorf("effects of %v", got)
			}
			dead, want := m.dead(), 3
			if name == "what trying again does not change" {
				want = 1
			}
			if len(dead) != 1 || dead[0].Attempts != want || attempts.Load() != int64(want) {
				t.Fatalf("%d attempts, dead: %+v", attempts.Load(), dead)
			}
			for _, want := range c.reason {
				if !strings.Contains(dead[0].Reason, want) {
					t.Errorf("the reason has no %q: %s", want, dead[0].Reason)
				}
			}
		})
	}
}

// An event is not dead if another delivery has processed it meanwhile: a retry would give it a second effect.
func TestRunSetsAsideWhatIsDone(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.publish("e0", "a0", 1)
	m.start(Config{Attempts: 1, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if err := tx.Rollback(ctx); err != nil { // as a connection that is lost does, so that the other one can go on
			return err
		}
		err := pgx.BeginFunc(ctx, m.pool, func(tx pgx.Tx) error {
			_, err := Once(ctx, tx, m.name, msg.ID, func(ctx context.Context, tx pgx.Tx) error { return effect(ctx, tx, msg) })
			return err
		})
		return errors.Join(err, errors.New("too late"))
	}})
	m.settled()
	if got, dead := m.effects(""), m.dead(); len(got) != 1 || len(dead) != 0 {
		t.Errorf("effects of %v, dead: %+v", got, dead)
	}
}

// Other publishers can store messages that the database cannot hold. They are dead, and block nothing.
func TestRunUnfitMessages(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, header := range map[string]nats.Header{
		"no headers":         nil,
		"id is no text":      {outbox.HeaderMsgID: {"\xff\xfe"}},
		"id has a zero":      {outbox.HeaderMsgID: {"e\x000"}},
		"id is too long":     {outbox.HeaderMsgID: {noise(4000)}},
		"aggregate no text":  {outbox.HeaderMsgID: {"e0"}, outbox.HeaderAggregateID: {"\xff\x00"}, outbox.HeaderSequence: {"1"}},
		"aggregate too long": {outbox.HeaderMsgID: {"e0"}, outbox.HeaderAggregateID: {noise(4000)}, outbox.HeaderSequence: {"1"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			if _, err := m.js.PublishMsg(t.Context(), &nats.Msg{Subject: m.name + ".x", Header: header}); err != nil {
				t.Fatal(err)
			}
			m.publish("e1", "a1", 1)
			m.start(Config{Attempts: 2})
			m.settled()
			if got := m.effects(""); !slices.Equal(got, []string{"e1"}) {
				t.Errorf("effects of %v", got)
			}
			dead := m.dead()
			if len(dead) != 1 || dead[0].StreamSequence != 1 || dead[0].Stream != m.name {
				t.Fatalf("dead: %+v", dead)
			}
			var retried Message
			err := Retry(t.Context(), m.pool, m.name, dead[0].ID, func(_ context.Context, _ pgx.Tx, msg Message) error {
				retried = msg
				return nil
			})
			if err != nil || retried.StreamSequence != 1 {
				t.Errorf("retried: %+v, %v", retried, err)
			}
		})
	}
}

// After its last attempt an event is dead, with its reason, and the next one of its aggregate is handled. It can be listed
// and retried.
func TestRunDead(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.publishMany(6, 2)
	outOfStock := errors.New("out of stock")
	var attempts atomic.Int64
	r := m.start(Config{Attempts: 3, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if msg.ID == "e2" {
			attempts.Add(1)
			return outOfStock
		}
		return effect(ctx, tx, msg)
	}})
	m.settled()
	if got := m.effects("a0"); !slices.Equal(got, []string{"e0", "e4"}) {
		t.Errorf("effects of %v", got)
	}
	if attempts.Load() != 3 {
		t.Errorf("%d attempts", attempts.Load())
	}
	if strings.Contains(r.log.String(), "one after the other") {
		t.Error("the event after a dead one counts as a gap")
	}
	dead, err := Dead(t.Context(), m.pool, m.name, 10)
	if err != nil || len(dead) != 1 {
		t.Fatalf("%v, %v", dead, err)
	}
	d := dead[0]
	if d.ID != "e2" || d.AggregateID != "a0" || d.Sequence != 2 || string(d.Data) != `{"n":1}` || d.Reason != outOfStock.Error() || d.Attempts != 3 || d.StreamSequence != 3 {
		t.Errorf("%+v", d)
	}
	if err := Retry(t.Context(), m.pool, m.name, "e2", func(context.Context, pgx.Tx, Message) error { return outOfStock }); !errors.Is(err, outOfStock) {
		t.Errorf("a retry that fails: %v", err)
	}
	if err := Retry(t.Context(), m.pool, m.name, "e2", effect); err != nil {
		t.Error(err)
	}
	if err := Retry(t.Context(), m.pool, m.name, "e2", effect); !errors.Is(err, ErrNotDead) {
		t.Errorf("a second retry: %v", err)
	}
	if got := m.effects("a0"); !slices.Equal(got, []string{"e0", "e4", "e2"}) {
		t.Errorf("effects of %v", got)
	}
	m.publishAgain("e2", "a0", 2) // as if the termination had been lost
	m.settled()
	if attempts.Load() != 3 {
		t.Errorf("a dead event was handled again")
	}
}

// A message without an id is dead, because nothing tells its second delivery from its first. A message of another publisher
// is handled if it has an id.
func TestRunForeignMessages(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.publish("", "", 0)
	m.publish("e1", "", 0)
	m.start(Config{})
	m.settled()
	if got := m.effects(""); !slices.Equal(got, []string{"e1"}) {
		t.Errorf("effects of %v", got)
	}
	dead, err := Dead(t.Context(), m.pool, m.name, 10)
	if err != nil || len(dead) != 1 || dead[0].ID != m.name+" message 1" || !strings.Contains(dead[0].Reason, "no Nats-Msg-Id") {
		t.Errorf("dead: %+v, %v", dead, err)
	}
}

// noise is text that does not compress.
func noise(bytes int) string {
	const letters = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_"
	random := rand.New(rand.NewPCG(1, 0))
	text := make([]byte, bytes)
	for i := range text {
		text[i] = letters[random.IntN(len(letters))]
	}
	return string(text)
}

// A replay gives a dead event its effect, so a retry of its old dead letter must not.
func TestReplayRemovesDeadLetters(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]Config{"one at a time": {}, "batches": {Batch: 10}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, broken := openConsumerWorld(t), set()
			cfg.Attempts, cfg.Handle = 1, failing(broken, "e4", "e5")
			m.publishMany(6, 2)
			first := m.start(cfg)
			m.untilRows("inbox_dead", 2)
			m.settled()
			m.must(first.stop())

			broken.Store(false)
			m.forgetForReplay()
			m.start(cfg)
			m.settled()
			if err := Retry(t.Context(), m.pool, m.name, "e4", effect); !errors.Is(err, ErrNotDead) {
				t.Errorf("the retry returns %v", err)
			}
			m.expect(6, 2)
			m.untilRows("inbox_dead", 0)
		})
	}
}

// With Hold the old dead letter holds its replayed aggregate, so its retry comes first, and its own replay is the duplicate.
func TestReplayBehindADeadLetter(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m, broken := openConsumerWorld(t), set()
	cfg := Config{Hold: true, Attempts: 1, Handle: failing(broken, "e1")}
	m.publishMany(2, 1)
	first := m.start(cfg)
	m.untilRows("inbox_dead", 1)
	m.settled()
	m.must(first.stop())

	broken.Store(false)
	m.forgetForReplay()
	m.start(cfg)
	m.untilRows("inbox_held", 2)
	m.must(Retry(t.Context(), m.pool, m.name, "e1", effect))
	m.untilRows("inbox_held", 0)
	m.until(`SELECT array_agg(event_id ORDER BY event_id) = '{e0,e1}' FROM effects`)
}

// forgetForReplay deletes effects, ids and the JetStream consumer's position, and overlooks the dead letters.
func (m *consumerWorld) forgetForReplay() {
	m.t.Helper()
	m.exec(`DELETE FROM effects`)
	m.exec(`DELETE FROM processed_events WHERE consumer = $1`, m.name)
	m.exec(`DELETE FROM inbox_sequences WHERE consumer = $1`, m.name)
	m.must(m.stream.DeleteConsumer(m.t.Context(), m.name))
	_, err := m.stream.CreateConsumer(m.t.Context(), ConsumerConfig(m.name))
	m.must(err)
}
