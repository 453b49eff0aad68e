package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
)

// These tests take the steps of the retrier one by one.

// Only what was asked for is retried, in the order of the stream, and not beside a slow retry of its lane.
func TestWhichRequestsAreRead(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	alone := &delivery{Message: Message{ID: "alone", StreamSequence: 20}}
	for _, d := range []*delivery{alone, m.event(10, 2), m.event(0, 2), m.event(1, 2)} {
		m.insertDead(d, "out of stock")
	}
	m.insertDead(m.event(2, 2), processEnded(deadly).Error())
	m.exec(deadInsert, deadRow(m.name, m.event(4, 2), "e4", "refused for its number", 0)...)
	for _, id := range []string{"alone", "e10", "e2", "e1"} {
		m.must(AskRetry(t.Context(), m.pool, m.name, id))
	}
	r := m.retrier(Config{})
	for slow, want := range map[string]string{
		"":      "[{e1 a1 a1 false} {e2 a0 a0 true} {e10 a0 a0 false} {alone  alone false}]",
		"a0":    "[{e1 a1 a1 false} {alone  alone false}]",
		"alone": "[{e1 a1 a1 false} {e2 a0 a0 true} {e10 a0 a0 false}]",
	} {
		r.slow = map[string]bool{slow: true, "other": true}
		if requests, err := r.readRequests(t.Context()); err != nil || fmt.Sprint(requests) != want {
			t.Errorf("while %q is slow, the requests are %v: %v", slow, requests, err)
		}
	}

	// The inbox has refused e4 without an attempt, and e5 has only a crash note.
	m.exec(deadInsert, deadRow(m.name, m.event(5, 2), "e5", inboxrow.NoteMark, 1)...)
	_, err := AskRetryAll(t.Context(), m.pool, m.name, nil)
	m.must(err)
	m.expectRows(DeadTable+` WHERE attempts < 0`, 7)
}

// A retry that is interrupted keeps its request, and the next request waits for it. One that fails by itself uses its
// request up, and the next one is served. Either leaves its slot and the gate.
func TestWhatFollowsARetry(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	type step = func(ctx context.Context, tx pgx.Tx, stop func()) error
	succeeds := func(context.Context, pgx.Tx, func()) error { return nil }
	fails := func(context.Context, pgx.Tx, func()) error { return errors.New("out of stock") }
	findsNoDeadLetter := func(context.Context, pgx.Tx, func()) error { return ErrNotDead }
	notDead := ErrNotDead.Error()
	losesSession := func(ctx context.Context, tx pgx.Tx, _ func()) error {
		return errors.Join(tx.Conn().Close(ctx), errors.New("connection closed"))
	}
	isStopped := func(ctx context.Context, _ pgx.Tx, stop func()) error {
		stop()
		return ctx.Err()
	}
	for name, c := range map[string]struct {
		handle   step
		refusals string // the transactions are: take the request, retry, and ask whether the handler has committed
		ending   bool
		goesOn   bool
		want     string // a row of a1 has its attempts, negative for a request, and its reason
	}{
		"handled":              {handle: succeeds, goesOn: true, want: "a0:1:r a2:-1:r"},
		"failed":               {handle: fails, goesOn: true, want: "a0:1:r a1:1:out of stock a2:-1:r"},
		"handler's ErrNotDead": {handle: findsNoDeadLetter, goesOn: true, want: "a0:1:r a1:1:" + notDead + " a2:-1:r"},
		"own session lost":     {handle: losesSession, goesOn: true, want: "a0:1:r a1:1:connection closed a2:-1:r"},
		"stopped":              {handle: isStopped},
		"after the end":        {handle: succeeds, ending: true},
		"request not taken":    {handle: succeeds, refusals: "x"},
		"no connection":        {handle: succeeds, refusals: ".x"},
		"outage":               {handle: losesSession, refusals: "..x"},
	} {
		m.startOver()
		m.askRetries("a0", "a1", "a2")
		m.exec(retryTake, m.name, "a0")
		if !c.goesOn {
			c.want = "a0:1:r a1:-1:r a2:-1:r"
		}
		ctx, stop := context.WithCancel(t.Context())
		r := m.retrier(Config{DB: &refusingDB{m.pool, c.refusals}})
		r.Handle = func(ctx context.Context, tx pgx.Tx, _ Message) error { return c.handle(ctx, tx, stop) }
		if c.ending {
			close(r.ending)
		} else {
			context.AfterFunc(ctx, func() { close(r.ending) })
		}
		goesOn := r.retryOne(ctx, request{ID: "a1", AggregateID: "a"})
		stop()
		rows := m.idsIn(`(SELECT concat_ws(':', event_id, attempts, reason) AS event_id FROM inbox_dead) d`)
		if goesOn != c.goesOn || rows != c.want {
			t.Errorf("%s: the retrier goes on: %t; the rows are %q", name, goesOn, rows)
		}
		if len(r.slots) > 0 || len(r.gate.passes) > 0 {
			t.Errorf("%s: %d slots and %d passes are left", name, len(r.slots), len(r.gate.passes))
		}
	}
}

// The database stays up, and one connection breaks before the handler is called. The event has not been retried.
func TestRequestOutlastsAConnectionThatBreaksBeforeTheHandler(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.askRetries("a1")
	m.exec(`CREATE FUNCTION hang_up() RETURNS trigger LANGUAGE plpgsql AS
		'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NULL; END';
		CREATE TRIGGER hang_up AFTER INSERT ON processed_events EXECUTE FUNCTION hang_up()`)
	goesOn := m.retrier(Config{}).retryOne(t.Context(), request{ID: "a1", AggregateID: "a"})
	if goesOn {
		t.Error("the retrier goes on with the next request")
	}
	m.expectRows("inbox_dead WHERE attempts < 0", 1)
}

// The second request of an aggregate does not overtake the first one, whose retry finds no connection.
func TestInterruptedRetryEndsItsPage(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.askRetries("a1", "a2")
	r := m.retrier(Config{DB: &refusingDB{m.pool, "..x"}})
	r.retryPage(t.Context())
	for range r.slow {
		<-r.finished
	}
	m.expectRows("effects", 0)
	m.expectRows(DeadTable+` WHERE attempts < 0`, 2)
}

// The lane of a slow retry is left out only until that retry has finished.
func TestLaneOfAFinishedSlowRetryIsServedAgain(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.askRetries("a1", "a2")
	release := make(chan struct{})
	log := &logBuffer{}
	s := m.idleService(Config{Concurrency: 2, Log: log.logger(), Handle: hangingAt(release, &atomic.Int64{}, "a1")})
	inBackground(t, s.serveRetries)
	log.wait(t, "a retry is slow")
	close(release)
	m.untilRows("effects", 2)
	m.expectRows(DeadTable, 0)
}

// While a handler works, the gate keeps out a retry of its aggregate, or new events during a retry. An event that has
// been in work at a crash keeps out all others, which would be blamed for the next crash (I19).
func TestWhatAHandlerKeepsOut(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	deliver := func(deliveries uint64, ends int) func(*service) {
		return func(s *service) {
			d := m.event(0, 2)
			d.deliveries = deliveries
			d.ends = ends
			m.must(s.newHeldServer().process(t.Context(), []*delivery{d}))
		}
	}
	retry := func(deadly bool) func(*service) {
		return func(s *service) {
			m.insertDead(m.event(0, 2), "out of stock")
			m.must(AskRetry(t.Context(), m.pool, m.name, "e0"))
			s.newRetrier().retryOne(t.Context(), request{ID: "e0", AggregateID: "a0", Deadly: deadly})
		}
	}
	arrivals := map[string]*pass{
		"its retry":       {retried: "a0"},
		"its aggregate":   {events: []*delivery{m.event(1, 2), m.event(2, 2)}},
		"other aggregate": {events: []*delivery{m.event(1, 2), {}}},
	}
	for name, c := range map[string]struct {
		work func(*service)
		want []string
	}{
		"delivery":     {deliver(1, 0), []string{"its retry"}},
		"suspect":      {deliver(suspicious, 0), []string{"its retry"}},
		"crashed":      {deliver(suspicious, 1), []string{"its aggregate", "its retry", "other aggregate"}},
		"retry":        {retry(false), []string{"its aggregate"}},
		"deadly retry": {retry(true), []string{"its aggregate", "its retry", "other aggregate"}},
	} {
		m.startOver()
		s := m.idleService(Config{})
		var keptOut []string
		s.Handle = func(context.Context, pgx.Tx, Message) error {
			for who, next := range arrivals {
				conflicts := func(p *pass) bool { return p.excludes(next) || next.excludes(p) }
				if slices.ContainsFunc(s.gate.passes, conflicts) {
					keptOut = append(keptOut, who)
				}
			}
			return nil
		}
		c.work(s)
		if slices.Sort(keptOut); !slices.Equal(keptOut, c.want) || len(s.gate.passes) > 0 {
			t.Errorf("%s: %q are kept out, and %d passes are left", name, keptOut, len(s.gate.passes))
		}
	}
}

// A retry and a discard each leave a fresh claim, also if Prune has deleted the old one, so a redelivery does nothing.
func TestFinishedDeadLetterHasAClaim(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for _, d := range m.events(4, 1) {
		m.insertDead(d, "out of stock")
	}
	m.age(48 * time.Hour)
	m.exec(claimsDelete, m.name, []string{"e0", "e1"})
	m.must(Retry(t.Context(), m.pool, m.name, "e0", effect))
	m.must(Discard(t.Context(), m.pool, m.name, "e1"))
	m.must(Retry(t.Context(), m.pool, m.name, "e2", effect))
	fresh := m.idsIn(Table + ` WHERE processed_at > now() - interval '1 day'`)
	if dead := m.idsIn(DeadTable); fresh != "e0 e1 e2" || dead != "e3" {
		t.Errorf("%q have fresh claims, and %q are dead", fresh, dead)
	}
}

// A stop waits for a retry that was left running, which has used its request up.
func TestStopWaitsForASlowRetry(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.askRetries("a1")
	log := &logBuffer{}
	handle := hangingAt(nil, &atomic.Int64{}, "a1")
	s := m.idleService(Config{StopTimeout: 100 * time.Millisecond, Log: log.logger(), Handle: handle})
	stop := inBackground(t, s.serveRetries)
	log.wait(t, "a retry is slow")
	stop()
	if len(s.slots) > 0 {
		t.Error("the retry is still running")
	}
	m.expectRows(DeadTable+` WHERE attempts < 0`, 1)
}
