package inbox

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

func (m *consumerWorld) prune(cfg PruneConfig) (int64, error) {
	m.t.Helper()
	var err error
	if cfg.Consumer, err = m.stream.Consumer(m.t.Context(), m.name); err != nil {
		m.t.Fatal(err)
	}
	cfg.DB, cfg.Name = m.pool, m.name
	if cfg.Stream == nil {
		cfg.Stream = m.stream
	}
	return Prune(m.t.Context(), cfg)
}

// age makes all processed events look older.
func (m *consumerWorld) age(by time.Duration) {
	m.t.Helper()
	for _, table := range []string{"processed_events", "inbox_sequences"} {
		_, err := m.pool.Exec(m.t.Context(), `UPDATE `+table+` SET processed_at = processed_at - $1 * interval '1 second' WHERE consumer = $2`,
			by.Seconds(), m.name)
		if err != nil {
			m.t.Fatal(err)
		}
	}
}

// Prune refuses an age at which an event can still be delivered again.
func TestPruneRefuses(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.publishMany(3, 1)
	first := m.start(Config{})
	m.expect(3, 1)
	m.age(30 * time.Minute)
	if n, err := m.prune(PruneConfig{OlderThan: 10 * time.Minute}); !errors.Is(err, ErrTooYoung) || n != 0 || !strings.Contains(err.Error(), "1h1m0s") {
		t.Errorf("the stream keeps an hour: %d, %v", n, err)
	}
	if err := first.stop(); err != nil {
		t.Fatal(err)
	}
	// Somebody recreates the consumer, and every event is delivered again.
	if err := m.stream.DeleteConsumer(t.Context(), m.name); err != nil {
		t.Fatal(err)
	}
	if _, err := m.stream.CreateConsumer(t.Context(), ConsumerConfig(m.name)); err != nil {
		t.Fatal(err)
	}
	m.start(Config{})
	m.expect(3, 1)

	if _, err := m.stream.Info(t.Context()); err != nil {
		t.Fatal(err)
	}
	cfg := m.stream.CachedInfo().Config
	cfg.MaxAge = 0
	var err error
	if m.stream, err = m.js.UpdateStream(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
	if n, err := m.prune(PruneConfig{OlderThan: time.Minute, NoReplay: true}); !errors.Is(err, ErrTooYoung) || n != 0 || !strings.Contains(err.Error(), "1m10s") {
		t.Errorf("not longer than the ack wait: %d, %v", n, err)
	}
	if _, err := m.prune(PruneConfig{OlderThan: 1000 * time.Hour}); !errors.Is(err, ErrTooYoung) || !strings.Contains(err.Error(), "without a max age") {
		t.Errorf("the stream keeps everything: %v", err)
	}
	m.age(30 * time.Minute)
	if n, err := m.prune(PruneConfig{OlderThan: 10 * time.Minute, NoReplay: true}); err != nil || n != 3 {
		t.Errorf("no replay: %d, %v", n, err)
	}
}

// Prune refuses another stream: its max age is of no use.
func TestPruneOtherStream(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m, other := openConsumerWorld(t), openConsumerWorld(t)
	if _, err := m.prune(PruneConfig{Stream: other.stream, OlderThan: 2 * time.Hour}); !errors.Is(err, ErrOtherStream) {
		t.Error(err)
	}
}

// The rows of a transaction whose commit has failed are still there, so they do not count.
func TestPruneCountsOnlyWhatItHasCommitted(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	_, err := m.pool.Exec(t.Context(), claim, m.name, "e1")
	m.must(err)
	m.age(3 * time.Hour)
	_, err = m.pool.Exec(t.Context(), `
		CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused at the commit'; END $$;
		CREATE CONSTRAINT TRIGGER refuse AFTER DELETE ON processed_events INITIALLY DEFERRED
			FOR EACH ROW EXECUTE FUNCTION refuse()`)
	m.must(err)

	deleted, err := m.prune(PruneConfig{OlderThan: 2 * time.Hour})
	if err == nil || !strings.Contains(err.Error(), "refused at the commit") {
		t.Fatalf("the error is %v, want that of the commit", err)
	}
	if deleted != 0 || !strings.Contains(err.Error(), "after 0 rows") {
		t.Errorf("%d rows count as deleted: %v", deleted, err)
	}
}

// The row of an event without an ack stays, however old it is: the event will be delivered again.
func TestPruneKeepsWhatIsNotAcked(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, func(c *jetstream.ConsumerConfig) { c.AckWait = time.Second }, quick)
	m.publishMany(2, 1)
	r := m.start(Config{})
	m.expect(2, 1)
	if err := r.stop(); err != nil {
		t.Fatal(err)
	}
	// A runner that dies between commit and ack.
	m.publish("e2", "a0", 3)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := consumer.Next(jetstream.FetchPriorityGroup("run")); err != nil {
		t.Fatal(err)
	}
	if _, err := m.pool.Exec(t.Context(), claim, m.name, "e2"); err != nil {
		t.Fatal(err)
	}
	stored := time.Now()
	sandbox.WaitFor(t, limit, "a while passes", func() (bool, error) { return time.Since(stored) > 3*time.Second, nil })
	const old = time.Minute + 2*time.Second // by a clock of the database that was a minute late
	if _, err := m.pool.Exec(t.Context(), `UPDATE processed_events SET processed_at = now() - $1 * interval '1 second' WHERE consumer = $2`, old.Seconds(), m.name); err != nil {
		t.Fatal(err)
	}
	if n, err := m.prune(PruneConfig{OlderThan: time.Minute + time.Second, NoReplay: true}); err != nil || n != 0 {
		t.Errorf("%d, %v", n, err)
	}
	m.start(Config{})
	m.settled()
	if got := len(m.effects("")); got != 2 {
		t.Errorf("%d effects, want 2: the third event had its own before", got)
	}
	m.age(2 * time.Hour)
	if n, err := m.prune(PruneConfig{OlderThan: 2 * time.Hour}); err != nil || n != 3 {
		t.Errorf("all acked: %d, %v", n, err)
	}
	var left int
	if err := m.pool.QueryRow(t.Context(), withoutNeighbours(`SELECT count(*) FROM inbox_sequences`)).Scan(&left); err != nil || left != 0 {
		t.Errorf("%d aggregates are left, %v", left, err)
	}
}

// Prune deletes old rows piece by piece while a runner consumes.
func TestPruneWhileConsuming(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	const old = 50_000
	_, err := m.pool.Exec(t.Context(), `INSERT INTO processed_events (consumer, event_id, processed_at)
		SELECT consumer, 'old' || i, now() - interval '1 day' FROM generate_series(1, $2) i, (VALUES ($1), ('other')) c (consumer)`, m.name, old)
	if err != nil {
		t.Fatal(err)
	}
	m.start(Config{})
	const events, aggregates = 200, 5
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.publishMany(events, aggregates)
	}()
	n, err := m.prune(PruneConfig{OlderThan: 2 * time.Hour})
	<-done
	if err != nil || n != old {
		t.Errorf("%d rows deleted, want %d: %v", n, old, err)
	}
	m.expect(events, aggregates)
	var left string
	err = m.pool.QueryRow(t.Context(), withoutNeighbours(`SELECT string_agg(consumer || ' ' || n, ', ' ORDER BY consumer = 'other') FROM
		(SELECT consumer, count(*) n FROM processed_events GROUP BY 1) c`)).Scan(&left)
	if want := fmt.Sprintf("%s %d, other %d", m.name, events, old); err != nil || left != want {
		t.Errorf("left: %s, want %s (%v)", left, want, err)
	}
}

// A duplicate that waits in inbox_held outlives its message. The neighbours hold events with the ids of all three.
func TestPruneKeepsTheIDOfAHeldDuplicate(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	qualified := inboxrow.Qualified("e1", outbox.Origin{Slot: "second", System: "7"})
	m.oldClaims("e0", "e1", qualified, "e2")
	m.insertHeld(m.event(1, 4))
	deleted, err := m.prune(PruneConfig{OlderThan: 2 * time.Hour})
	if kept := m.idsIn(Table); deleted != 2 || kept != "e1 "+qualified || err != nil {
		t.Errorf("%d ids are deleted, and %q are kept: %v", deleted, kept, err)
	}

	server := m.heldServer(Config{})
	m.must(server.process(t.Context(), m.loadHeld(server)))
	m.expectRows("effects", 0)
	_, err = m.prune(PruneConfig{OlderThan: 2 * time.Hour})
	m.must(err)
	m.expectRows(Table, 0)
}

func TestPruneByARoleThatCannotReadHeldEvents(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.oldClaims("e0")
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	db := m.poolOf(m.asRole(`ALL ON processed_events, inbox_sequences, inbox_horizons`))
	cfg := PruneConfig{DB: db, Name: m.name, Stream: m.stream, Consumer: consumer, OlderThan: 2 * time.Hour}
	if deleted, err := Prune(t.Context(), cfg); deleted != 1 || err != nil {
		t.Errorf("%d ids are deleted: %v", deleted, err)
	}
}
