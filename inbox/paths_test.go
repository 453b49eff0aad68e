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

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

// These tests take statements and helpers that several callers share along each of their paths.

// onEachKind runs a test with a pinned consumer and with both kinds of unpinned ones, each on a pool of pgx and on
// another DB. cfg has what the kind needs. Only the kind that differs most from the usual one is in the quick run.
func onEachKind(t *testing.T, test func(m *consumerWorld, cfg Config)) {
	t.Helper()
	oneUnacked := func(c *jetstream.ConsumerConfig) { c.MaxAckPending = 1 }
	for consumer, changes := range map[string][]func(*jetstream.ConsumerConfig){
		"pinned":   {noRedelivery},
		"unpinned": {noRedelivery, unpin, oneUnacked},
		"shared":   {noRedelivery, unpin},
	} {
		for _, db := range []string{"pool", "other DB"} {
			t.Run(consumer+", "+db, func(t *testing.T) {
				t.Parallel()
				sandbox.LongExcept(t, "unpinned, other DB")
				m := openConsumerWorld(t, changes...)
				m.hidesPool = db == "other DB"
				test(m, Config{Shared: consumer == "shared", Attempts: 2})
			})
		}
	}
}

// However an attempt fails, it counts. The event becomes a dead letter without an effect, and the next one is handled.
func TestEachFailureEndsInADeadLetter(t *testing.T) {
	t.Parallel()
	failures := map[string]string{
		"statement fails": `SELECT 1/0`,
		"session ends":    `SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(3600)`,
		"commit fails":    `INSERT INTO keys VALUES (1), (1)`,
		"commit is lost":  `SELECT`,
		"error is hidden": `SELECT 1/0`,
	}
	onEachKind(t, func(m *consumerWorld, cfg Config) {
		m.exec(`CREATE TABLE keys (k int UNIQUE INITIALLY DEFERRED)`)
		m.atCommitOf("commit is lost", endOwnSession)
		for id := range failures {
			m.publish(id, "", 0)
		}
		m.publish("healthy", "", 0)
		cfg.Handle = func(ctx context.Context, tx pgx.Tx, msg Message) error {
			if err := effect(ctx, tx, msg); err != nil || msg.ID == "healthy" {
				return err
			}
			_, err := tx.Exec(ctx, failures[msg.ID])
			if msg.ID == "error is hidden" {
				return nil
			}
			return err
		}
		m.start(cfg)
		m.settled()
		m.expectEffects("healthy")
		m.expectRows(DeadTable+` WHERE attempts = 2 AND reason NOT LIKE '%has committed%'`, len(failures))
	})
}

// An outage ends the session of a handler, and uses up no attempt (I20).
func TestOutageCountsOnNoKind(t *testing.T) {
	t.Parallel()
	onEachKind(t, func(m *consumerWorld, cfg Config) {
		m.url = m.asRole("ALL ON ALL TABLES IN SCHEMA public")
		role := m.roleOf(m.url)
		blocker := m.openTransaction(`LOCK effects`)
		cfg.Attempts = 1
		cfg.Observe = noFailure(m.t)
		r := m.start(cfg)
		m.publishMany(1, 1)
		m.untilBackend(`wait_event = 'relation'`)

		m.lockOut(role)
		r.log.wait(m.t, "cannot use the database")
		m.must(blocker.Rollback(m.t.Context()))
		m.exec(`ALTER ROLE ` + role + ` LOGIN`)
		m.settled()
		m.expectOnce("e0")
	})
}

// An event fails, moves to inbox_held, fails again and becomes a dead letter. After its retry its aggregate goes on.
func TestHoldOnEachKind(t *testing.T) {
	t.Parallel()
	onEachKind(t, func(m *consumerWorld, cfg Config) {
		cfg.Hold = !cfg.Shared // they exclude each other
		cfg.Attempts = 3
		cfg.Batch = 4
		cfg.Handle = failing(set(), "e0")
		m.publishMany(6, 2)
		m.start(cfg)
		m.settled()
		m.untilRows(DeadTable, 1)
		m.expectDead("e0", 3, "out of stock")
		if cfg.Hold {
			m.expectEffects("e1", "e3", "e5")
			m.expectRows(HeldTable, 2)
		}
		m.retryUntilEffects(6)
		m.expectOnce("e0", "e1", "e2", "e3", "e4", "e5")
		if cfg.Hold {
			m.expect(6, 2)
			m.expectRows(HeldTable, 0)
		}
	})
}

// A batch has a guard against a handler's commit. It is closed in another way after a savepoint and on another DB.
func TestGuardOfABatchOnEachPath(t *testing.T) {
	t.Parallel()
	statement := func(sql string) func(context.Context, pgx.Tx) error {
		return func(ctx context.Context, tx pgx.Tx) error {
			_, _ = tx.Exec(ctx, sql) // the handler hides the error
			return nil
		}
	}
	savepoint := func(ctx context.Context, tx pgx.Tx) error {
		return pgx.BeginFunc(ctx, tx, func(pgx.Tx) error { return nil })
	}
	m := openConsumerWorld(t)
	events := 0
	for name, c := range map[string]struct {
		then    func(context.Context, pgx.Tx) error
		commits bool
	}{
		"nothing":      {statement(`SELECT`), true},
		"savepoint":    {savepoint, true},
		"hidden error": {statement(`SELECT 1/0`), false},
		"commit":       {statement(`COMMIT`), false},
		"rollback":     {statement(`ROLLBACK`), false},
	} {
		for _, db := range []DB{m.pool, otherDB{m.pool}} {
			batch := []*delivery{m.event(events, 1), m.event(events+1, 1)}
			events += len(batch)
			m.exec(`DELETE FROM effects`)
			r := m.heldServer(Config{DB: db, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
				if err := effect(ctx, tx, msg); err != nil || msg.ID == batch[0].ID {
					return err
				}
				return c.then(ctx, tx)
			}})
			err := r.process(t.Context(), batch)
			if got := m.effects(""); (err == nil) != c.commits || slices.Equal(got, idsOf(batch)) != c.commits {
				t.Errorf("%s on %T: the batch returns %v, and has the effects %v", name, db, err, got)
			}
		}
	}
}

// Three statements ask whether an aggregate has a dead letter: for a delivery, for the load of a queue, and for an event
// that was loaded. They agree, also for an id that is longer than the indexes. A crash note is no dead letter.
func TestDeadLetterHoldsOnEachPath(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{Hold: true})
	events := 0
	eventOf := func(aggregate string) *delivery {
		events++
		d := m.event(events, 1)
		d.Header = m.message(d.ID, aggregate, 0).Header
		d.readHeaders()
		return d
	}
	isHeld := func(d *delivery) bool {
		err := r.process(t.Context(), []*delivery{d})
		if errors.As(err, new(heldError)) {
			return true
		}
		m.must(err)
		return false
	}
	for name, c := range map[string]struct {
		aggregate, reason string
		holds             bool
	}{
		"dead letter":    {"a0", "out of stock", true},
		"long aggregate": {strings.Repeat("ä", 300), "out of stock", true},
		"crash note":     {"a1", inboxrow.NoteMark, false},
	} {
		dead := eventOf(c.aggregate)
		m.insertHeld(eventOf(c.aggregate))
		if !isHeld(eventOf(c.aggregate)) {
			t.Errorf("%s: a delivery overtakes the queue", name)
		}
		loaded := m.loadHeld(r)
		if len(loaded) != 1 {
			t.Fatalf("%s: %v are loaded", name, idsOf(loaded))
		}

		m.insertDead(dead, c.reason)
		if notDue := len(m.loadHeld(r)) == 0; notDue != c.holds {
			t.Errorf("%s: the queue is left in the table: %t", name, notDue)
		}
		if held := isHeld(loaded[0]); held != c.holds {
			t.Errorf("%s: a loaded event is held: %t", name, held)
		}
		m.exec(`DELETE FROM inbox_held WHERE consumer = $1`, m.name)
		if held := isHeld(eventOf(c.aggregate)); held != c.holds {
			t.Errorf("%s: a delivery is held: %t", name, held)
		}
	}
}

// Two statements delete crash notes: with the effect, and after a failure. If a batch has a further delivery of a dead
// event, neither may delete its dead letter.
func TestDeletionOfNotesKeepsADeadLetter(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.insertDead(m.event(0, 2), "out of stock")
	broken := set()
	r := m.heldServer(Config{Handle: failing(broken)})
	for _, fails := range []bool{true, false} {
		broken.Store(fails)
		batch := []*delivery{m.event(0, 2), m.event(1, 2)}
		for _, d := range batch {
			d.deliveries = suspicious
		}
		if err := r.process(t.Context(), batch); (err != nil) != fails {
			t.Errorf("the batch returns %v", err)
		}
		m.expectDead("e0", 1, "out of stock")
	}
	m.expectEffects("e1")
}

// inbox_held cannot take the id of the second event. That event stays in memory until it is dead, and the third one
// stays behind it (I18).
func TestUnstorableIDBehindAHeldEvent(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{Hold: true})
	events := []*delivery{m.event(0, 1), m.event(1, 1), m.event(2, 1)}
	events[1].ID = ""
	r.lanes.put(events...)
	r.hold(t.Context(), r.lanes.take(1)[0], 0)
	if held := idsOf(m.loadHeld(r)); !slices.Equal(held, []string{"e0"}) {
		t.Fatalf("inbox_held has %q", held)
	}
	sandbox.WaitFor(t, limit, "the lane has the others to hand out", func() (bool, error) { return len(r.lanes.idle()) == 2, nil })
	if next := r.lanes.take(2); !slices.Equal(next, events[1:]) {
		t.Errorf("the lane hands out %q", idsOf(next))
	}
}

// A pooler can lose a prepared statement after the start. That is no fault of the event (I20), unless there is no pooler.
func TestLostPreparedStatementCountsOnlyWithoutAPooler(t *testing.T) {
	t.Parallel()
	for pooled, wantAttempts := range map[bool]int{true: 0, false: 1} {
		t.Run(fmt.Sprint("pooled=", pooled), func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			pool := m.pool
			if pooled {
				pool = m.poolOf(m.behindPgBouncer() + "&default_query_exec_mode=exec")
			}
			r := m.heldServer(Config{DB: pool, FirstPause: time.Hour, Handle: faultless(`EXECUTE missing`)})
			m.must(r.db.Inspect(t.Context(), func(pgx.Tx) error { return nil }))
			d := m.event(0, 1)
			r.lanes.put(d)
			r.work(t.Context(), r.lanes.take(1), map[string]bool{})
			if waiting := r.lanes.stop(); len(waiting) != 1 || d.attempts != wantAttempts {
				t.Errorf("with a pooler: %t; %d events wait, after %d attempts", pooled, len(waiting), d.attempts)
			}
		})
	}
}

// A message that JetStream counts as acked is lost only if this service has no record of it, of either kind.
func TestForgottenMessagesAreThoseWithoutARecord(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.session(Config{})
	passed := []*delivery{m.event(0, 1), m.event(1, 1), m.event(2, 1)}
	m.exec(claim, m.name, "e0")
	m.insertHeld(passed[1])
	lost, err := r.recordForgotten(t.Context(), passed)
	m.must(err)
	if fmt.Sprint(lost) != "[3]" {
		t.Errorf("the messages %v are lost", lost)
	}
	m.expectRows(ExpiredTable+` WHERE (first_sequence, last_sequence) = (3, 3)`, 1)
}

// The claim of one event, the claim of a batch and that of a dead letter each leave an aggregate's last number, and
// each skips an event that was processed before.
func TestClaimOnEachPath(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for i, db := range []DB{m.pool, otherDB{m.pool}} {
		r := m.heldServer(Config{DB: db, OnGap: GapFail})
		event := func(n int) *delivery { return m.event(5*i+n, 1) }
		for _, wantOutcome := range []Outcome{DeadLettered, Duplicate} {
			m.must(r.process(t.Context(), []*delivery{event(0)}))
			m.must(r.process(t.Context(), []*delivery{event(1), event(2)}))
			outcome, err := r.bury(t.Context(), event(3), ErrPermanent)
			if err != nil || outcome != wantOutcome {
				t.Errorf("on %T: bury returns %s and %v, want %s", db, outcome, err, wantOutcome)
			}
			m.must(r.process(t.Context(), []*delivery{event(3), event(4)}))
		}
	}
	m.expectEffects("e0", "e1", "e2", "e4", "e5", "e6", "e7", "e9")
	m.expectRows(DeadTable, 2)
}

// An unpinned consumer gives deliveries to several replicas. One that another replica has got must not stall this one.
func TestUnpinnedConsumerWaitsForNoOtherReplica(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery, unpin)
	m.publishMany(2, 2)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	_, err = consumer.Next(jetstream.FetchMaxWait(limit))
	m.must(err)
	m.start(Config{Shared: true})
	m.expectEffects("e1")
}
