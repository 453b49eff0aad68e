package inbox

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

func pinnedTo(pin string) *jetstream.ConsumerInfo {
	return &jetstream.ConsumerInfo{PriorityGroups: []jetstream.PriorityGroupState{{PinnedClientID: pin}}}
}

// givePin makes a session believe that it has had the pin for long.
func givePin(r *session) {
	r.pinned = true
	r.pinPeriod.Store(&pinPeriod{pin: "own"})
}

// The first event fails while the second one is missing. If the third one went to inbox_held with the first, the second
// would be queued behind it (I18).
func TestPausedLanesKeepTheirRest(t *testing.T) {
	t.Parallel()
	first := &delivery{lane: "a", Message: Message{ID: "e0", StreamSequence: 1}}
	third := &delivery{lane: "a", Message: Message{ID: "e2", StreamSequence: 3}}
	l := newLanes()
	l.put(first)
	l.take(1)
	l.pause()
	l.put(third)
	if got := idsOf(l.takeRest(first)); !slices.Equal(got, []string{"e0"}) {
		t.Errorf("%v are handed out during the pause", got)
	}
	l.resume(1)
	if got := idsOf(l.takeRest(first)); !slices.Equal(got, []string{"e0", "e2"}) {
		t.Errorf("%v are handed out after the pause", got)
	}
}

// Another replica moves an event from inbox_held to processed_events while this one reads both tables. If the event
// seemed to be in neither, it would hide a missing one (I18).
func TestEventThatLeavesInboxHeldIsRecorded(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.insertHeld(m.event(0, 1))
	r := m.session(Config{DB: m.poolOf(m.url + "&default_query_exec_mode=exec")}) // to prepare a statement takes its locks
	other := m.openTransaction(`LOCK inbox_held`)
	var recorded map[*delivery]Outcome
	result := m.beginBlocked(func() (err error) {
		recorded, err = r.recorded(t.Context(), []*delivery{m.event(0, 1)})
		return err
	})
	m.execIn(other, `DELETE FROM inbox_held WHERE consumer = $1`, m.name)
	m.execIn(other, claim, m.name, "e0")
	m.must(other.Commit(t.Context()))
	m.must(result())
	if len(recorded) != 1 {
		t.Error("the event has no record")
	}
}

// A takeover acks the events that are recorded, so a row of another message must not count (I16).
func TestOnlyTheHeldMessageItselfIsRecorded(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	held := m.event(0, 1)
	m.insertHeld(held)
	laterCopy := m.event(0, 1)
	laterCopy.StreamSequence++
	ofAnotherStream := m.event(0, 1)
	ofAnotherStream.Stream = "OTHER"
	ofANeighbour := m.event(1, 1)
	recorded, err := m.session(Config{}).recorded(t.Context(), []*delivery{held, laterCopy, ofAnotherStream, ofANeighbour})
	m.must(err)
	if len(recorded) != 1 || recorded[held] != Held {
		t.Errorf("the records are %v", recorded)
	}
}

// Deliveries are missed while the signal of another is pending, and during the count. Each needs a count that begins
// after it (I18).
func TestEachMissedDeliveryIsFollowedByACount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := sessionWithoutServers(Config{})
		answers := make(chan *jetstream.ConsumerInfo)
		r.consumer = answering{info: func() (*jetstream.ConsumerInfo, error) { return <-answers, nil }}
		ctx, end := context.WithCancel(t.Context())
		defer end()
		r.missedDelivery()
		r.missedDelivery()
		go r.resumeWhenComplete(ctx, time.Hour)
		synctest.Wait()
		r.missedDelivery()
		for _, want := range []int{1, 0} {
			answers <- pinnedTo("own")
			synctest.Wait()
			if got := r.lanes.countPauses(); got != want {
				t.Fatalf("%d pauses are left after a count, want %d", got, want)
			}
		}
	})
}

// The next replica has taken the pin, and ends this one's transaction. The event is not at fault (I20).
func TestEvictionIsNoFailure(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	handle, calls, release := hanging(t)
	m.start(Config{Attempts: 1, Handle: handle, Observe: noFailure(t)})
	m.publishMany(1, 1)
	waitCalls(t, calls, 1)
	m.must(m.stream.UnpinConsumer(t.Context(), m.name, "run"))
	m.exec(`SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
		WHERE datname = current_database() AND query LIKE 'INSERT INTO effects%'`)
	release()
	m.settled()
	m.expectOnce("e0")
	if calls.Load() < 2 {
		t.Error("the transaction was not ended")
	}
}

// A stop cancels the handler. The event is not at fault (I20), and the next replica handles it.
func TestStopIsNoFailure(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	var calls atomic.Int64
	first := m.start(Config{
		Stream: m.stream, Attempts: 1, StopTimeout: time.Millisecond, Observe: noFailure(t),
		Handle: func(ctx context.Context, _ pgx.Tx, _ Message) error {
			calls.Add(1)
			<-ctx.Done()
			return ctx.Err()
		},
	})
	m.publishMany(1, 1)
	waitCalls(t, &calls, 1)
	m.must(first.stop())
	m.expectUnackedOrRecorded(1)
	m.expectOnce()
}

// A replica thaws with a blocked worker, and has not noticed that it has lost the pin. It may end the transactions of
// another replica only once JetStream says that it has the pin.
func TestOnlyThePinnedReplicaEvicts(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	log := &logBuffer{}
	r := m.session(Config{Log: log.logger()})
	givePin(r)
	r.info = &jetstream.ConsumerInfo{}
	r.scope = 1
	r.identity.Store(2)
	r.lanes.pause()
	other := m.openTransaction(markTransaction, r.scope, r.identity.Load(), r.replica+1)

	var questions atomic.Int64
	r.consumer = answering{info: func() (*jetstream.ConsumerInfo, error) {
		switch questions.Add(1) {
		case 1:
			return pinnedTo("other"), nil
		case 2:
			return nil, context.DeadlineExceeded
		case 3:
			if _, err := other.Exec(t.Context(), `SELECT`); err != nil {
				t.Errorf("a replica without the pin has ended the transaction: %v", err)
			}
		}
		return pinnedTo("own"), nil
	}}
	ctx, stop := context.WithCancel(t.Context())
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer stop()
	watcher.Go(func() { r.watch(ctx) })
	log.wait(t, "ended the open transactions")
	if questions.Load() < 3 {
		t.Errorf("the transaction was ended after %d questions for the pin", questions.Load())
	}
}

// Held events have no pin, so the heartbeat of this service decides whose transactions are ended.
func TestOnlySilentReplicasAreEvicted(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	log := &logBuffer{}
	r := m.heldServer(Config{Log: log.logger(), EvictAfter: 10 * time.Millisecond})
	const live, silent = 2, 3
	m.exec(`INSERT INTO inbox_replicas VALUES ($1, $2, '', 0, now() - interval '1 hour'), ($1, $3, '', 0, now() + interval '1 hour'),
		($1, $4, '', 0, now() - interval '1 hour'), ('other', $3, '', 0, now() - interval '1 hour')`, m.name, r.replica, live, silent)
	spared := map[string]pgx.Tx{
		"this replica":    m.openTransaction(markTransaction, r.scope, 0, r.replica),
		"a live replica":  m.openTransaction(markTransaction, r.scope, 0, live),
		"another service": m.openTransaction(markTransaction, scopeOf("tables", "other", ""), 0, silent),
	}
	m.openTransaction(markTransaction, r.scope, 0, silent)
	ctx, stop := context.WithCancel(t.Context())
	var evictor sync.WaitGroup
	defer evictor.Wait()
	defer stop()
	evictor.Go(func() { r.evictSilent(ctx) })
	log.wait(t, "ended the open transactions")
	for whose, tx := range spared {
		if err := tx.Commit(t.Context()); err != nil {
			t.Errorf("the transaction of %s: %v", whose, err)
		}
	}
}

// A replica that stops after it has been replaced leaves the pin to its successor.
func TestReplacedReplicaFreesNoPin(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.start(Config{})
	m.publishMany(1, 1)
	m.settled()
	replaced := m.session(Config{Stream: m.stream})
	givePin(replaced)
	finished := make(chan struct{})
	close(finished)

	replaced.handOver(t.Context(), finished)
	after, err := replaced.consumer.Info(t.Context())
	m.must(err)
	want := replaced.info.PriorityGroups[0].PinnedClientID
	if got := after.PriorityGroups[0].PinnedClientID; got != want || want == "" {
		t.Errorf("the pin is %q, and was %q", got, want)
	}
}

// countsExtensions is a message that counts the extensions of its ack deadline.
type countsExtensions struct {
	jetstream.Msg
	extensions int
}

func (m *countsExtensions) InProgress() error {
	m.extensions++
	return nil
}

// The next replica waits for the events of this one, so only a replica with the pin may extend their ack deadlines.
func TestAckDeadlinesAreExtendedOnlyWithThePin(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		pinned     bool
		answer     *jetstream.ConsumerInfo
		unanswered error
		want       error
		extensions int
	}{
		"own pin":   {pinned: true, answer: pinnedTo("own"), extensions: 1},
		"other pin": {pinned: true, answer: pinnedTo("other"), want: errReplaced},
		"no answer": {pinned: true, unanswered: context.DeadlineExceeded},
		"unpinned":  {answer: &jetstream.ConsumerInfo{}, extensions: 1},
	} {
		r := sessionWithoutServers(Config{})
		r.pinned = c.pinned
		r.pinPeriod.Store(&pinPeriod{pin: "own"})
		r.consumer = answering{info: func() (*jetstream.ConsumerInfo, error) { return c.answer, c.unanswered }}
		msg := &countsExtensions{}
		r.lanes.put(&delivery{msg: msg})
		if err := r.extendOlder(t.Context(), time.Second); !errors.Is(err, c.want) || msg.extensions != c.extensions {
			t.Errorf("%s: %d extensions and the error %v, want %d and %v", name, msg.extensions, err, c.extensions, c.want)
		}
	}
}

// The former replica may finish its handlers until EvictAfter has passed since this one got the pin.
func TestEvictionWaitsForEvictAfter(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		evictAfter time.Duration
		period     *pinPeriod
		want       bool
	}{
		"overdue":     {time.Hour, &pinPeriod{since: time.Now().Add(-2 * time.Hour)}, true},
		"too early":   {time.Hour, &pinPeriod{since: time.Now()}, false},
		"no delivery": {time.Hour, nil, false},
		"turned off":  {-1, &pinPeriod{}, false},
	} {
		r := sessionWithoutServers(Config{EvictAfter: c.evictAfter})
		r.pinPeriod.Store(c.period)
		if got := r.overdue(); got != c.want {
			t.Errorf("%s: overdue is %t", name, got)
		}
	}
}

// A delivery with a second pin shows that another replica may have had events in between, so it ends the session.
func TestSessionHasOnePin(t *testing.T) {
	t.Parallel()
	r := sessionWithoutServers(Config{})
	for i, c := range []struct {
		pin  string
		want bool
	}{{"", true}, {"first", true}, {"first", true}, {"second", false}, {"", false}} {
		d := &delivery{Message: Message{Header: nats.Header{"Nats-Pin-Id": {c.pin}}}}
		if got := r.acceptPin(d); got != c.want {
			t.Errorf("delivery %d with the pin %q is accepted: %t", i, c.pin, got)
		}
	}
}
