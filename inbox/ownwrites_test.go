package inbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// writeFault is a way in which a write fails.
type writeFault struct {
	when       string // IMMEDIATE: at its statement; DEFERRED: at its commit
	statements string // of PL/pgSQL
}

func refusedStatement() writeFault { return writeFault{"IMMEDIATE", `RAISE 'no room'`} }
func refusedCommit() writeFault    { return writeFault{"DEFERRED", `RAISE 'no room'`} }
func lostCommit() writeFault       { return writeFault{"DEFERRED", endOwnSession} }

// breakWrites makes some writes fail until mendWrites. writes is the event of a trigger, such as "INSERT ON inbox_held".
// A sequence counts the failures, because it keeps its value after a rollback.
func (m *consumerWorld) breakWrites(writes string, fault writeFault) {
	m.t.Helper()
	m.exec(fmt.Sprintf(`CREATE TABLE broken AS SELECT;
		CREATE SEQUENCE failures;
		CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF EXISTS (TABLE broken) THEN PERFORM nextval('failures'); %s; END IF;
			RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER fail AFTER %s INITIALLY %s FOR EACH ROW EXECUTE FUNCTION fail()`,
		fault.statements, writes, fault.when))
}

func (m *consumerWorld) untilAWriteFails() {
	m.t.Helper()
	m.until(`SELECT is_called FROM failures`)
}

func (m *consumerWorld) mendWrites() {
	m.t.Helper()
	m.exec(`DELETE FROM broken`)
}

// leaveBehind has a replica with Hold fail the first of three events, and stop when it has acked all. If the failure is
// permanent, that event is a dead letter; the others are in inbox_held.
func (m *consumerWorld) leaveBehind(failure error) {
	m.t.Helper()
	m.publishMany(3, 1)
	r := m.start(Config{
		Stream: m.stream, Hold: true, Attempts: 1000, MaxPause: 100 * time.Millisecond,
		Handle: func(context.Context, pgx.Tx, Message) error { return failure },
	})
	m.settled()
	m.must(r.stop())
}

// retryUntilEffects retries each dead letter, as an operator would, until so many events have had their effects. It
// reports whether there was a dead letter.
func (m *consumerWorld) retryUntilEffects(events int) (anyDead bool) {
	m.t.Helper()
	sandbox.WaitFor(m.t, limit, "each event has its effect", func() (bool, error) {
		for _, dead := range m.dead() {
			if strings.HasPrefix(dead.Reason, inboxrow.NoteMark) {
				continue
			}
			anyDead = true
			if err := Retry(m.t.Context(), m.pool, m.name, dead.ID, effect); !errors.Is(err, ErrNotDead) {
				m.must(err)
			}
		}
		return len(m.effects("")) >= events, nil
	})
	return anyDead
}

// ownWrite is a write of the inbox, and the situation that leads three events of one aggregate to it.
type ownWrite struct {
	writes  string
	prepare func(*consumerWorld)
	hold    bool
	failure error // of the handler for the first event, while the write is broken
}

func ownWrites() map[string]ownWrite {
	passing := errors.New("out of stock")
	published := func(m *consumerWorld) { m.publishMany(3, 1) }
	held := func(m *consumerWorld) { m.leaveBehind(passing) }
	suspects := func(m *consumerWorld) {
		published(m)
		m.redeliver(3, suspicious-1)
	}
	behindADeadLetter := func(m *consumerWorld) {
		m.insertDead(m.event(0, 1), "out of stock")
		published(m)
	}
	requested := func(m *consumerWorld) {
		m.leaveBehind(ErrPermanent)
		m.must(AskRetry(m.t.Context(), m.pool, m.name, "e0"))
	}
	behindACopy := func(m *consumerWorld) {
		m.oldClaims("copy")
		m.publishRepaired(m.message("copy", "a0", 0))
		published(m)
	}
	return map[string]ownWrite{
		"claim":                       {"INSERT ON processed_events", published, false, nil},
		"number":                      {"INSERT ON inbox_sequences", published, false, nil},
		"hold":                        {"INSERT ON inbox_held", published, true, passing},
		"hold behind a dead letter":   {"INSERT ON inbox_held", behindADeadLetter, true, nil},
		"load of held events":         {"UPDATE OF loads ON inbox_held", held, true, nil},
		"return to inbox_held":        {"UPDATE OF due_at ON inbox_held", held, true, passing},
		"release from inbox_held":     {"DELETE ON inbox_held", held, true, nil},
		"dead letter":                 {"INSERT ON inbox_dead", published, false, ErrPermanent},
		"dead letter with Hold":       {"INSERT ON inbox_dead", published, true, ErrPermanent},
		"dead letter of a held event": {"INSERT ON inbox_dead", held, true, ErrPermanent},
		"crash note":                  {"INSERT ON inbox_dead", suspects, false, nil},
		"deletion of a crash note":    {"DELETE ON inbox_dead", suspects, false, passing},
		"taking of a request":         {"UPDATE OF attempts ON inbox_dead", requested, true, nil},
		"deletion of a dead letter":   {"DELETE ON inbox_dead", requested, true, nil},
		"renewal of a claim":          {"UPDATE ON processed_events", requested, true, nil},
		"renewal by a copy":           {"UPDATE ON processed_events", behindACopy, false, nil},
		"reason of a failed retry":    {"UPDATE OF reason ON inbox_dead", requested, true, passing},
		"heartbeat":                   {"INSERT ON inbox_replicas", held, true, nil},
	}
}

// Whichever of the inbox's own writes fails, each event is still JetStream's or has a row (I16). So it has one effect
// in the end, and keeps its place in the order.
func TestFailedWriteLosesNoEvent(t *testing.T) {
	t.Parallel()
	for name, write := range ownWrites() {
		for how, c := range map[string]struct {
			fault   writeFault
			restart bool
		}{
			"refused":                 {fault: refusedStatement()},
			"refused commit, restart": {fault: refusedCommit(), restart: true},
			"lost commit":             {fault: lostCommit()},
		} {
			t.Run(name+", "+how, func(t *testing.T) {
				t.Parallel()
				sandbox.LongExcept(t, "hold, refused commit, restart", "hold behind a dead letter, refused", "dead letter, lost commit")
				write.play(openConsumerWorld(t, noRedelivery), c.fault, c.restart)
			})
		}
	}
}

// play lets the write fail at least once. Then the fault ends, for the same replica or for the next one.
func (w ownWrite) play(m *consumerWorld, fault writeFault, restart bool) {
	w.prepare(m)
	m.breakWrites(w.writes, fault)
	broken := set()
	cfg := Config{Stream: m.stream, Hold: w.hold, Attempts: 1000, MaxPause: 200 * time.Millisecond}
	cfg.Handle = func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if w.failure != nil && msg.ID == "e0" && broken.Load() {
			return w.failure
		}
		return effect(ctx, tx, msg)
	}
	first := m.start(cfg)
	m.untilAWriteFails()
	if restart {
		m.must(first.stop())
		m.expectUnackedOrRecorded(3)
	}
	broken.Store(false)
	m.mendWrites()
	if restart {
		m.start(cfg)
	}

	anyDead := m.retryUntilEffects(3)
	m.untilRows(HeldTable, 0)
	m.settled()
	m.expectOnce("e0", "e1", "e2")
	if w.hold || !anyDead { // without Hold, later events may overtake a dead letter
		m.expect(3, 1)
	}
}

// expectUnackedOrRecorded fails the test if more events lack an effect and a row than JetStream wants acks for.
func (m *consumerWorld) expectUnackedOrRecorded(events int) {
	m.t.Helper()
	consumer, err := m.stream.Consumer(m.t.Context(), m.name)
	m.must(err)
	unacked := consumer.CachedInfo().NumAckPending + int(consumer.CachedInfo().NumPending)
	var recorded int
	m.must(m.pool.QueryRow(m.t.Context(), withoutNeighbours(`SELECT count(*) FROM (SELECT event_id FROM effects
		UNION SELECT event_id FROM inbox_held UNION SELECT event_id FROM inbox_dead) e`)).Scan(&recorded))
	if recorded+unacked < events {
		m.t.Fatalf("I16: of %d events, %d have an effect or a row, and %d have no ack", events, recorded, unacked)
	}
}

// A handler has committed its claim and then failed. Another attempt would take the event for a duplicate, so the inbox
// keeps trying to write the dead letter.
func TestDeadLetterAfterAHandlersCommitIsWrittenAgain(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]writeFault{
		"refused": refusedStatement(), "refused commit": refusedCommit(), "lost commit": lostCommit(),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "refused commit")
			m := openConsumerWorld(t, noRedelivery)
			m.breakWrites("INSERT ON inbox_dead", fault)
			m.publish("commit", "", 0)
			m.start(Config{Handle: endingHandler(errors.New("out of stock"))})
			m.untilAWriteFails()
			m.mendWrites()
			m.settled()
			if dead := m.dead(); len(dead) != 1 || !strings.Contains(dead[0].Reason, "the handler has committed") {
				t.Errorf("dead: %+v", dead)
			}
		})
	}
}

// The handler's context ends between its commit and its failure. No other process could write the dead letter, so the
// inbox still does: for a delivery, for a requested retry, and in Retry.
func TestDeadLetterAfterAHandlersCommitOutlastsItsContext(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	// As in a real stop, the runner ends too. Otherwise a question that fails with ctx would be repeated for ever.
	endWith := func(ctx context.Context, ending chan struct{}) { context.AfterFunc(ctx, func() { close(ending) }) }
	for i, attempt := range []func(context.Context, *service){
		func(ctx context.Context, s *service) {
			r := s.newHeldServer()
			endWith(ctx, r.ending)
			_ = r.process(ctx, []*delivery{m.event(0, 1)})
		},
		func(ctx context.Context, s *service) {
			m.must(AskRetry(ctx, m.pool, m.name, "e0"))
			r := s.newRetrier()
			endWith(ctx, r.ending)
			r.retryOne(ctx, request{ID: "e0"})
		},
		func(ctx context.Context, s *service) { _ = Retry(ctx, m.pool, m.name, "e0", s.Handle) },
	} {
		ctx, stop := context.WithCancel(t.Context())
		failure := fmt.Errorf("failure %d", i)
		attempt(ctx, m.idleService(Config{Handle: func(ctx context.Context, tx pgx.Tx, _ Message) error {
			m.must(tx.Commit(ctx))
			stop()
			return failure
		}}))
		stop()
		if dead := m.dead(); len(dead) != 1 || !strings.Contains(dead[0].Reason, failure.Error()) || dead[0].Asked {
			t.Fatalf("after %v, dead: %+v", failure, dead)
		}
	}
}

// The session ends while that dead letter cannot be written. The inbox keeps trying for as long as handlers may work.
func TestDeadLetterAfterAHandlersCommitOutlastsItsSession(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.breakWrites("INSERT ON inbox_dead", refusedStatement())
	r := m.heldServer(Config{Handle: endingHandler(errors.New("out of stock"))})
	close(r.ending)
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = r.process(t.Context(), []*delivery{{Message: Message{ID: "commit"}}})
	}()
	m.untilAWriteFails()
	m.mendWrites()
	<-done
	m.expectRows(DeadTable, 1)
}

// If that dead letter cannot be written at all, the event counts as handled, and only an error can tell the operator.
func TestUnwrittenDeadLetterAfterAHandlersCommitIsReported(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.insertDead(&delivery{Message: Message{ID: "commit by method"}}, "out of stock")
	m.breakWrites("INSERT ON inbox_dead", refusedStatement())
	handle := endingHandler(errors.New("out of stock"))

	m.publish("commit", "", 0)
	r := m.start(Config{Handle: handle, StopTimeout: time.Millisecond})
	r.log.wait(t, "asking again")
	m.must(r.stop())
	if r.log.count("the event counts as handled") != 1 {
		t.Error("the log does not report the delivery")
	}

	err := Retry(t.Context(), m.pool, m.name, "commit by method", handle)
	if err == nil || !strings.Contains(err.Error(), "the event is no longer dead") {
		t.Errorf("Retry returns %v", err)
	}
}

// An event that is discarded has a claim and no effect. Without its row in inbox_discarded, it would be lost.
func TestFailedDiscardKeepsTheEvent(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.breakWrites("INSERT ON inbox_discarded", refusedStatement())

	m.insertDead(m.event(0, 1), "out of stock")
	if err := Discard(t.Context(), m.pool, m.name, "e0"); err == nil {
		t.Error("Discard reports no error")
	}
	m.expectDead("e0", 1, "out of stock")

	r := m.heldServer(Config{})
	r.served = &served{historyEnd: time.Now()}
	history := m.event(1, 2)
	history.Header.Set(outbox.HeaderRepaired, "true")
	history.CommittedAt = r.served.historyEnd.Add(-time.Hour)
	if err := r.process(t.Context(), []*delivery{history}); err == nil {
		t.Error("a repaired event from before the start counts as discarded")
	}
	m.expectRows(Table, 1)
}

// Without the horizon, pruned ids would look like lost effects, and a recreated consumer could repeat their events.
func TestFailedHorizonPrunesNothing(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.exec(claim, m.name, "e0")
	m.age(48 * time.Hour)
	m.breakWrites("INSERT ON inbox_horizons", refusedCommit())
	if _, err := m.prune(PruneConfig{OlderThan: 24 * time.Hour}); err == nil {
		t.Error("Prune reports no error")
	}
	m.expectRows(Table, 1)
}

// A consumer that began without a recorded start would skip its backlog when it is created again.
func TestFailedStartCreatesNoConsumer(t *testing.T) {
	t.Parallel()
	m := openUndeployed(t)
	m.breakWrites("INSERT ON inbox_consumers", refusedCommit())
	if err := m.refused(Service{ConfigureConsumer: onlyNew}); !strings.Contains(err.Error(), "no room") {
		t.Errorf("Serve returns %v", err)
	}
	if _, err := m.stream.Consumer(t.Context(), m.name); !gone(err) {
		t.Errorf("the request for the JetStream consumer returns %v", err)
	}
}

// The row in inbox_expired is the only lasting record of a message that has left the stream unhandled.
func TestFailedRecordOfAnExpiryIsRepeated(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m := openConsumerWorld(t)
	m.breakWrites("INSERT ON inbox_expired", lostCommit())
	first := m.start(Config{Stream: m.stream})
	m.publishMany(1, 1)
	m.settled()
	m.must(first.stop())
	m.changeStream(func(c *jetstream.StreamConfig) { c.MaxMsgs = 1 })
	m.publish("expires", "", 0)
	m.publish("last", "", 0)
	m.start(Config{Stream: m.stream})
	m.until(`SELECT last_value >= 2 FROM failures`) // at the first look, and in the background
	m.mendWrites()
	m.until(`SELECT array_agg(first_sequence || '-' || last_sequence) = '{2-2}' FROM inbox_expired`)
}

// A retry is interrupted, and its request cannot be put back. The event stays dead, and the log asks for a new request.
func TestFailedRestoreOfARequestIsReported(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.askRetries("a1")
	var log logBuffer
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	m.exec(`ALTER TABLE inbox_dead ADD CHECK (attempts > 0) NOT VALID`) // a request can be taken, and not be put back
	r := m.retrier(Config{Log: log.logger(), Handle: func(context.Context, pgx.Tx, Message) error {
		stop()
		return ctx.Err()
	}})
	r.retryOne(ctx, request{ID: "a1"})
	m.expectDead("a1", 1, "r")
	if log.count("request it again") != 1 {
		t.Errorf("the log is:\n%s", &log)
	}
}
