package inbox

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

// In these tests a transaction of the test plays a second replica, at the one moment at which it matters.

// The other replica is setting e0 aside. Only a snapshot from after its commit shows that e1 must wait.
func TestHeldCheckSeesWhatTheClaimHasWaitedFor(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	batch := []*delivery{m.event(0, 1), m.event(1, 1)}
	other := m.openTransaction(claim, m.name, "e0")
	m.execIn(other, deadInsert, deadRow(m.name, batch[0], "e0", "out of stock", 1)...)
	r := m.heldServer(Config{Hold: true})
	result := m.beginBlocked(func() error { return r.process(t.Context(), batch) })
	m.must(other.Commit(t.Context()))
	if err := result(); !errors.As(err, new(heldError)) {
		t.Errorf("the batch returns %v, and has the effects %v", err, m.effects(""))
	}
}

// The other replica has locked the first of two rows, and goes on to the second. A batch that had locked the second one
// first would be in a deadlock with it.
func TestBatchLocksInSortedOrder(t *testing.T) {
	t.Parallel()
	const number = `INSERT INTO inbox_sequences (consumer, aggregate_id, sequence) VALUES ($1, $2, 0)`
	for name, c := range map[string]struct {
		lock, first, second string
		deliveries          uint64
	}{
		"events":     {claim, "e0", "e1", 1},
		"suspects":   {claim, "e0", "e1", suspicious},
		"aggregates": {number, "a0", "a1", 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "events")
			m := openConsumerWorld(t)
			batch := []*delivery{m.event(1, 2), m.event(0, 2)}
			for _, d := range batch {
				d.deliveries = c.deliveries
			}
			other := m.openTransaction(c.lock, m.name, c.first)
			result := m.beginBlocked(func() error { return m.heldServer(Config{}).process(t.Context(), batch) })
			m.execIn(other, c.lock, m.name, c.second)
			m.must(other.Rollback(t.Context()))
			m.must(result())
			m.expectOnce("e0", "e1")
		})
	}
}

// The handler has rolled back and failed, and the other replica has processed the event since. Its claim is no commit
// of this handler, and a dead letter would invite a second effect.
func TestClaimOfAnotherReplicaMakesNoDeadLetter(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.publishMany(1, 1)
	m.start(Config{Attempts: 1, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if err := tx.Rollback(ctx); err != nil {
			return err
		}
		err := pgx.BeginFunc(ctx, m.pool, func(other pgx.Tx) error {
			_, err := Once(ctx, other, m.name, msg.ID, func(ctx context.Context, tx pgx.Tx) error { return effect(ctx, tx, msg) })
			return err
		})
		return errors.Join(err, ErrPermanent)
	}})
	m.settled()
	m.expectOnce("e0")
}

// The other replica is setting a suspect aside. A crash note in place of its dead letter would be deleted, and with it
// the only copy of the event.
func TestCrashNoteReplacesNoDeadLetter(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	suspect := m.event(0, 1)
	suspect.deliveries = suspicious
	other := m.openTransaction(claim, m.name, "e0")
	result := m.beginBlocked(func() error { return m.heldServer(Config{}).process(t.Context(), []*delivery{suspect}) })
	m.execIn(other, deadInsert, deadRow(m.name, suspect, "e0", "out of stock", 1)...)
	m.must(other.Commit(t.Context()))
	m.must(result())
	m.expectDead("e0", 1, "out of stock")
	m.expectRows("effects", 0)
}

// The other replica has written its note, and is alive. A stop during the wait for that note counts no crash (I19).
func TestStopWhileANoteMayStillBeDeleted(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	suspect := m.event(0, 1)
	suspect.deliveries = suspicious
	m.exec(deadInsert, deadRow(m.name, suspect, "e0", inboxrow.NoteMark, 1)...)
	log := &logBuffer{}
	r := m.heldServer(Config{Log: log.logger()})
	r.lanes.put(suspect)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	result := make(chan error, 1)
	go func() { result <- r.process(ctx, []*delivery{suspect}) }()
	log.wait(t, "has a crash note")
	stop()
	if err := <-result; err == nil || suspect.ends > 0 {
		t.Errorf("the attempt returns %v, and has counted %d crashes", err, suspect.ends)
	}
	m.expectDead("e0", 1, inboxrow.NoteMark)
	m.expectRows("effects", 0)
}

// The other replica is handling the front of a queue. The events behind it must wait, and other queues must not.
func TestLockedFrontKeepsItsQueueInTheTable(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.insertHeld(m.event(0, 2), m.event(1, 2), m.event(2, 2), m.event(3, 2))
	m.openTransaction(`DELETE FROM inbox_held WHERE consumer = $1 AND event_id = 'e0'`, m.name)
	var page heldPage
	m.doUnblocked(func() (err error) {
		page, err = m.heldServer(Config{}).loadHeldPage(t.Context(), "", census{}, payloadBudget)
		return err
	})
	if got := idsOf(page.events); !slices.Equal(got, []string{"e1", "e3"}) {
		t.Errorf("%v are loaded", got)
	}
}

func idsOf(events []*delivery) (ids []string) {
	for _, d := range events {
		ids = append(ids, d.ID)
	}
	return ids
}

// Both replicas have an event of inbox_held, and the other one has failed it more often. Its count stays, or the event
// might never run out of attempts. And if both hold the same message, it has one row.
func TestHoldKeepsWhatAnotherReplicaHasWritten(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.insertHeld(m.event(0, 1))
	r := m.heldServer(Config{Hold: true})
	loaded := m.loadHeld(r)
	m.exec(`UPDATE inbox_held SET attempts = 7 WHERE consumer = $1`, m.name)
	for _, d := range append(loaded, m.event(0, 1)) {
		r.lanes.put(d)
		r.hold(t.Context(), r.lanes.take(1)[0], 0)
		if r.lanes.len() > 0 {
			t.Fatalf("the event is still in its lane; it came from inbox_held: %t", d.fromHeld())
		}
	}
	if again := m.loadHeld(r); len(again) != 1 || again[0].attempts != 7 || again[0].deliveries != 1 {
		t.Errorf("inbox_held has %+v", again)
	}
}

// The other replica takes the request first, so the retry is its own.
func TestRequestIsTakenOnce(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.askRetries("a1")
	other := m.openTransaction(retryTake, m.name, "a1")
	result := m.beginBlocked(func() error {
		m.retrier(Config{}).retryOne(t.Context(), request{ID: "a1"})
		return nil
	})
	m.must(other.Commit(t.Context()))
	m.must(result())
	m.expectRows("effects", 0)
	if dead := m.dead(); len(dead) != 1 || dead[0].Asked {
		t.Errorf("dead: %+v", dead)
	}
}

// This replica has taken the request, and somebody else finishes the event before its retry begins.
func TestRetryOfAFinishedEventDoesNothing(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.askRetries("a1")
	other := m.openTransaction(claim, m.name, "a1")
	r := m.retrier(Config{Observe: func(_ Message, outcome Outcome) { t.Errorf("the outcome is %s", outcome) }})
	result := m.beginBlocked(func() error {
		if !r.retryOne(t.Context(), request{ID: "a1"}) {
			return errors.New("the next requests are not served")
		}
		return nil
	})
	m.execIn(other, deadDelete, m.name, "a1") // a retry that had locked the row before the claim would be in a deadlock
	m.must(other.Commit(t.Context()))
	m.must(result())
	m.expectOnce()
}

// Somebody else is retrying one dead letter, and discarding another. A retry of either waits, and has no effect.
func TestRetryWaitsForWhoeverHasTheDeadLetter(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	for i, finish := range []func(other pgx.Tx, id string) error{
		func(other pgx.Tx, id string) error { return Retry(t.Context(), other, m.name, id, effect) },
		func(other pgx.Tx, id string) error { return Discard(t.Context(), other, m.name, id) },
	} {
		dead := m.event(i, 1)
		m.insertDead(dead, "out of stock")
		other := m.openTransaction(`SELECT`)
		m.must(finish(other, dead.ID))
		result := m.beginBlocked(func() error { return Retry(t.Context(), m.pool, m.name, dead.ID, effect) })
		m.must(other.Commit(t.Context()))
		if err := result(); !errors.Is(err, ErrNotDead) {
			t.Errorf("the retry of %s returns %v", dead.ID, err)
		}
	}
	m.expectOnce("e0")
}

// A request is the sign of a number. It must stay if somebody asks twice, or asks again during an interrupted retry.
func TestRequestOutlastsASecondOne(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.insertDead(m.event(0, 1), "out of stock")
	m.must(AskRetry(t.Context(), m.pool, m.name, "e0"))
	for name, again := range map[string]func(){
		"AskRetry": func() { m.must(AskRetry(t.Context(), m.pool, m.name, "e0")) },
		"AskRetryAll": func() {
			_, err := AskRetryAll(t.Context(), m.pool, m.name, nil)
			m.must(err)
		},
		"restore": func() { m.retrier(Config{}).restoreRequest(t.Context(), "e0") },
	} {
		again()
		if dead := m.dead(); !dead[0].Asked {
			t.Fatalf("%s has withdrawn the request", name)
		}
	}
}

// An operator can retry a crash note. So only the first event of an aggregate gets one, and it is still a note after
// its retry has failed: as a dead letter it would be retried even after the event has had its effect.
func TestOnlyTheFirstEventOfAnAggregateHasANote(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	batch := []*delivery{m.event(0, 1), m.event(1, 1)}
	for _, d := range batch {
		d.deliveries = suspicious
	}
	r := m.heldServer(Config{Handle: failing(set())})
	m.must((&crashNotes{workers: r.workers, batch: batch}).write(t.Context()))
	m.expectDead("e0", 1, inboxrow.NoteMark)
	m.expectRows(Table, 0)

	m.must(AskRetry(t.Context(), m.pool, m.name, "e0"))
	r.newRetrier().retryOne(t.Context(), request{ID: "e0"})
	m.expectDead("e0", 2, inboxrow.NoteMark+"out of stock")
}

// A frozen replica has locked a stale crash note, which must not stall the retries. A note of an event without a claim is
// not stale.
func TestLockedNoteStallsNoRetry(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.insertDead(m.event(0, 1), inboxrow.NoteMark)
	m.exec(deadInsert, deadRow(m.name, m.event(1, 1), "e1", inboxrow.NoteMark, 1)...)
	m.askRetries("a1")
	m.openTransaction(deadDelete, m.name, "e0")
	var requests []request
	m.doUnblocked(func() (err error) {
		requests, err = m.retrier(Config{}).readRequests(t.Context())
		return err
	})
	if len(requests) != 1 {
		t.Errorf("the requests are %+v", requests)
	}
	m.expectRows(DeadTable, 3)
}

// A replica that leaves deletes its own heartbeat and those that are long over, and no other. That of a replica
// which froze an hour ago is still needed to end its transactions.
func TestLeaveKeepsTheHeartbeatsOfOthers(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{})
	m.exec(`INSERT INTO inbox_replicas VALUES ($1, $2, '', 0, now()), ($1, 2, '', 0, now() - interval '1 hour'),
		($1, 3, '', 0, now() - interval '2 days')`, m.name, r.replica)
	sandbox.WaitFor(t, limit, "the replica has left", func() (bool, error) {
		r.leave(t.Context()) // it gives up after a second
		var stays bool
		err := m.pool.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM inbox_replicas WHERE replica = $1)`, r.replica).Scan(&stays)
		return err == nil && !stays, err
	})
	m.expectRows("inbox_replicas", 1)
	m.expectRows("inbox_replicas WHERE replica = 2", 1)
}

// Both replicas add to the history of the consumer, and neither overwrites what the other has added.
func TestHistoryKeepsWhatAnotherReplicaAdds(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	seen := observation{first: consumer.CachedInfo(), last: consumer.CachedInfo()}
	r := m.heldServer(Config{})
	histories, err := r.saveHistory(t.Context(), seen)
	m.must(err)

	other := m.openTransaction(historySelect+` FOR UPDATE`, m.name, m.name)
	seen.caughtUp = 7
	result := m.beginBlocked(func() error {
		_, err := r.saveHistory(t.Context(), seen)
		return err
	})
	histories[0].AddName("former")
	m.execIn(other, historyUpdate, m.name, m.name, histories[0].String())
	m.must(other.Commit(t.Context()))
	m.must(result())
	history, err := r.loadHistory(t.Context(), seen.last)
	m.must(err)
	if history.CaughtUp != 7 || !slices.Contains(history.Names, "former") {
		t.Errorf("the history is %s", &history)
	}
}

// Another replica has got further. A write of this one must not take that back.
func TestLateWriteLowersNothing(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.session(Config{})
	pruning := PruneConfig{DB: m.pool, Name: m.name}
	for _, n := range []int{9, 1} {
		m.must(r.recordExpired(t.Context(), span{first: 1, last: uint64(n)}))
		m.must(pruning.prepare(t.Context(), time.Unix(int64(n), 0)))
		m.must(r.process(t.Context(), []*delivery{m.event(n, 1)}))
	}
	m.exec(deadInsert, deadRow(m.name, m.event(2, 1), "e2", inboxrow.NoteMark, 1)...)
	m.must(Retry(t.Context(), m.pool, m.name, "e2", effect))

	m.expectRows(`inbox_expired WHERE last_sequence = 9`, 1)
	m.expectRows(`inbox_horizons WHERE pruned_before = to_timestamp(9)`, 1)
	m.expectRows(`inbox_sequences WHERE sequence = 10`, 1)
}
