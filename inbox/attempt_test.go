package inbox

import (
	"context"
	"errors"
	"io"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/sandbox"
)

// wrappedPool is a DB whose transactions are pgx's own.
type wrappedPool struct{ *pgxpool.Pool }

// onBothPools runs a test with a pool of pgx, and in a long run also with another DB.
func onBothPools(t *testing.T, test func(t *testing.T, m *consumerWorld, db DB), change ...func(*jetstream.ConsumerConfig)) {
	t.Helper()
	t.Run("pool", func(t *testing.T) {
		t.Parallel()
		m := openConsumerWorld(t, change...)
		test(t, m, m.pool)
	})
	t.Run("wrapped pool", func(t *testing.T) {
		t.Parallel()
		sandbox.Raced(t)
		m := openConsumerWorld(t, change...)
		test(t, m, wrappedPool{m.pool})
	})
}

// endings are the ways in which a handler ends its transaction, by the id of the event for which it does so.
func endings() map[string]func(context.Context, pgx.Tx) error {
	all := map[string]func(context.Context, pgx.Tx) error{
		"commit by method":   func(ctx context.Context, tx pgx.Tx) error { return tx.Commit(ctx) },
		"rollback by method": func(ctx context.Context, tx pgx.Tx) error { return tx.Rollback(ctx) },
		"commit by helper": func(ctx context.Context, tx pgx.Tx) error {
			return pgx.BeginFunc(ctx, tx.Conn(), func(pgx.Tx) error { return nil })
		},
	}
	for _, statement := range []string{"commit", "commit and chain", "rollback"} {
		all[statement] = func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, statement)
			return err
		}
	}
	return all
}

// endingHandler gives an event its effect, ends the transaction as the event's id says, and returns result.
func endingHandler(result error) func(context.Context, pgx.Tx, Message) error {
	return func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if err := effect(ctx, tx, msg); err != nil {
			return err
		}
		if err := endings()[msg.ID](ctx, tx); err != nil {
			return err
		}
		return result
	}
}

// expectEnding checks what an event of endingHandler has left after at most two attempts.
func (m *consumerWorld) expectEnding(id string, result error) {
	m.t.Helper()
	committed := strings.HasPrefix(id, "commit")
	effects := slices.DeleteFunc(m.effects(""), func(other string) bool { return other != id })
	if committed && len(effects) != 1 || !committed && len(effects) != 0 {
		m.t.Errorf("%s: %d effects", id, len(effects))
	}
	dead, err := FindDead(m.t.Context(), m.pool, m.name, id)
	if committed && result == nil {
		if !errors.Is(err, ErrNotDead) {
			m.t.Errorf("%s: a dead letter %q, or %v", id, dead.Reason, err)
		}
		return
	}
	if err != nil {
		m.t.Errorf("%s: %v", id, err)
		return
	}
	if warns := strings.Contains(dead.Reason, "a retry may repeat what was committed"); warns != committed {
		m.t.Errorf("%s: the reason is %q", id, dead.Reason)
	}
	if string(dead.Data) != `{"n":1}` {
		m.t.Errorf("%s: the payload is %q", id, dead.Data)
	}
}

// A handler that commits and then fails leaves a dead letter, even if its error is that of another service's network.
// One that rolls back is tried again, whatever it returns.
func TestHandlerEndsTheTransactionOfOneEvent(t *testing.T) {
	t.Parallel()
	for name, result := range map[string]error{"and returns nil": nil, "and fails": io.ErrUnexpectedEOF} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onBothPools(t, func(t *testing.T, m *consumerWorld, db DB) {
				for id := range endings() {
					m.publish(id, "", 0)
				}
				var retries atomic.Int64
				count := func(_ Message, outcome Outcome) {
					if outcome == Failed {
						retries.Add(1)
					}
				}
				m.serve(Service{Handle: endingHandler(result), Config: Config{DB: db, Attempts: 2, Observe: count}})
				m.settled()
				for id := range endings() {
					m.expectEnding(id, result)
				}
				if n := retries.Load(); n != 2 {
					t.Errorf("%d events were tried again, want the two that were rolled back", n)
				}
			}, noRedelivery)
		})
	}
}

// With Hold, the dead letter of a handler that has committed holds its aggregate like any other.
func TestCommitAndFailureHoldTheAggregate(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.publish("commit", "a", 0)
	m.publish("commit by method", "a", 0)
	result := errors.New("no mail was sent")
	m.start(Config{Hold: true, Batch: 10, Handle: endingHandler(result)})
	m.settled()
	m.expectEnding("commit", result)
	m.untilRows("inbox_held", 1)
}

// The transaction of a retry deletes the dead letter, so a handler that commits it and fails must leave a new one.
func TestHandlerEndsTheTransactionOfARetry(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, result := range map[string]error{"and returns nil": nil, "and fails": errors.New("no mail was sent")} {
		openDead := func(t *testing.T) *consumerWorld {
			t.Helper()
			m := openConsumerWorld(t)
			for id := range endings() {
				m.publish(id, "", 0)
			}
			r := m.start(Config{Attempts: 1, Handle: failing(set())})
			m.settled()
			m.must(r.stop())
			return m
		}
		t.Run("Retry "+name, func(t *testing.T) {
			t.Parallel()
			m := openDead(t)
			for id := range endings() {
				err := Retry(t.Context(), m.pool, m.name, id, endingHandler(result))
				if handled := result == nil && strings.HasPrefix(id, "commit"); handled != (err == nil) {
					t.Errorf("%s: Retry returns %v", id, err)
				}
				m.expectEnding(id, result)
			}
		})
		t.Run("AskRetry "+name, func(t *testing.T) {
			t.Parallel()
			m := openDead(t)
			asked, err := AskRetryAll(t.Context(), m.pool, m.name, nil)
			m.must(err)
			var served atomic.Int64
			m.start(Config{Handle: endingHandler(result), Observe: func(Message, Outcome) { served.Add(1) }})
			sandbox.WaitFor(t, limit, "all requests are served", func() (bool, error) { return served.Load() == asked, nil })
			for id := range endings() {
				m.expectEnding(id, result)
			}
		})
	}
}

// A handler ends with "return tx.Commit(ctx)", and the connection breaks after the server has committed. The event is
// tried again, and is a duplicate then.
func TestHandlersCommitInDoubt(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	onBothPools(t, func(t *testing.T, m *consumerWorld, db DB) {
		m.publish("e0", "a0", 0)
		var calls atomic.Int64
		m.serve(Service{Config: Config{DB: db}, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			if err := effect(ctx, tx, msg); err != nil {
				return err
			}
			var xid string
			if err := tx.QueryRow(ctx, `SELECT pg_current_xact_id()::text`).Scan(&xid); err != nil {
				return err
			}
			if calls.Add(1) > 1 { // pgx has cancelled the first commit in time
				return nil
			}
			if err := tx.Conn().PgConn().Conn().SetReadDeadline(time.Unix(1, 0)); err != nil { // pgx reads no answer
				return err
			}
			inDoubt := tx.Commit(context.WithoutCancel(ctx))
			for open := true; open && ctx.Err() == nil; {
				_ = m.pool.QueryRow(ctx, `SELECT pg_xact_status($1::text::xid8) = 'in progress'`, xid).Scan(&open)
			}
			return inDoubt
		}})
		m.expect(1, 1)
		if dead, err := Dead(t.Context(), m.pool, m.name, 1); err != nil || len(dead) > 0 {
			t.Errorf("dead letters %+v, error %v", dead, err)
		}
	})
}

// A helper has committed the claim. What fails afterwards looks like a commit in doubt, or like an ordinary refusal.
func TestFailuresAfterAHelpersCommit(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const terminate = `SELECT pg_terminate_backend(pg_backend_pid())`
	afterwards := map[string]string{
		"the connection breaks":                    terminate,
		"it breaks in another transaction":         `BEGIN; ` + terminate,
		"another transaction fails, and is hidden": `BEGIN; SELECT 1 / 0`,
	}
	onBothPools(t, func(t *testing.T, m *consumerWorld, db DB) {
		for id := range afterwards {
			m.publish(id, "", 0)
		}
		m.serve(Service{Config: Config{DB: db}, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			if err := endings()["commit by helper"](ctx, tx); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, afterwards[msg.ID])
			if strings.HasSuffix(msg.ID, "hidden") {
				return nil
			}
			return err
		}})
		m.settled()
		for id := range afterwards {
			dead, err := FindDead(t.Context(), m.pool, m.name, id)
			if err != nil || !strings.Contains(dead.Reason, "a retry may repeat") {
				t.Errorf("%s: the reason is %q, the error %v", id, dead.Reason, err)
			}
		}
	})
}

// A helper's commit is still running on the server when the handler's connection breaks.
func TestHelpersCommitOutlastsItsConnection(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	// The commit ignores pgx's cancel request, and goes on until another transaction waits for it.
	m.exec(`CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND transactionid = pg_current_xact_id()::xid) LOOP
				BEGIN PERFORM pg_sleep(0.5); EXCEPTION WHEN query_canceled THEN NULL; END;
			END LOOP;
			RETURN NULL;
		END $$;
		CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON effects INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()`)
	m.publish("e0", "", 0)
	m.serve(Service{Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if err := effect(ctx, tx, msg); err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		go func() {
			defer cancel()
			const sleeping = `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep')`
			for committing := false; !committing && ctx.Err() == nil; {
				_ = m.pool.QueryRow(ctx, sleeping).Scan(&committing)
			}
		}()
		return endings()["commit"](ctx, tx)
	}})
	m.settled()
	m.until(`SELECT (SELECT count(*) FROM inbox_dead WHERE reason LIKE '%a retry may repeat%') = 1`)
}

// A handler that decodes in place changes neither the next attempt's message nor the dead letter.
func TestEachAttemptGetsTheCommittedMessage(t *testing.T) {
	t.Parallel()
	var intact atomic.Int64
	garble := func(_ context.Context, _ pgx.Tx, msg Message) error {
		if string(msg.Data) == `{"n":1}` && msg.Header.Get("Relay-Aggregate-Id") == "a0" {
			intact.Add(1)
		}
		clear(msg.Data)
		msg.Header["Relay-Aggregate-Id"][0] = "garbled"
		return errors.New("out of stock")
	}
	garbleBatch := func(ctx context.Context, tx pgx.Tx, batch []Message) error { return garble(ctx, tx, batch[0]) }
	for _, cfg := range []Config{{Attempts: 3, Handle: garble}, {Attempts: 3, HandleBatch: garbleBatch}} {
		intact.Store(0)
		m := openConsumerWorld(t, noRedelivery)
		m.publish("e0", "a0", 0)
		m.start(cfg)
		m.settled()
		dead, err := FindDead(t.Context(), m.pool, m.name, "e0")
		m.must(err)
		if intact.Load() != 3 || string(dead.Data) != `{"n":1}` || dead.AggregateID != "a0" {
			t.Errorf("%d of 3 attempts got the message; the dead letter has %q of aggregate %q", intact.Load(), dead.Data, dead.AggregateID)
		}
	}
}

// The first event's handler succeeds and changes its message, and the second one fails the batch.
func TestSplitBatchGetsTheCommittedMessages(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.publishMany(3, 1)
	m.redeliver(3, 1) // so that all are there before the first batch
	firstTry := set()
	m.start(Config{Batch: 3, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if string(msg.Data) != `{"n":1}` || msg.Header.Get("Nats-Msg-Id") != msg.ID {
			t.Errorf("%s has the payload %q and the headers %v", msg.ID, msg.Data, msg.Header)
		}
		clear(msg.Data)
		clear(msg.Header)
		if msg.ID == "e1" && firstTry.Swap(false) {
			return errors.New("out of stock")
		}
		return effect(ctx, tx, msg)
	}})
	m.expect(3, 1)
}

// A helper ends the transaction, and the handler's own Commit then fails without doubt. Another attempt would take a
// committed claim for a duplicate, so the event needs a dead letter: as a delivery, and in a retry.
func TestHandlersCommitFailsAfterAHelpers(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	conn, err := pgx.Connect(t.Context(), m.url)
	m.must(err)
	defer conn.Close(t.Context())
	for name, helper := range map[string]func(context.Context, pgx.Tx) error{
		"the transaction is closed": endings()["commit by method"],
		"the next one has failed": func(ctx context.Context, tx pgx.Tx) error {
			_, _ = tx.Exec(ctx, `COMMIT AND CHAIN; SELECT 1/0`) // the helper hides the error
			return nil
		},
	} {
		handle := func(ctx context.Context, tx pgx.Tx, _ Message) error {
			m.must(helper(ctx, tx))
			return tx.Commit(ctx)
		}
		for _, db := range []DB{m.pool, otherDB{m.pool}, conn} {
			m.startOver()
			d := m.event(0, 1)
			err := m.heldServer(Config{DB: db, Handle: handle}).process(t.Context(), []*delivery{d})
			if !d.buried || m.idsIn(DeadTable) != "e0" {
				t.Fatalf("%s on %T: the delivery returns %v, and has no dead letter", name, db, err)
			}
			if err := Retry(t.Context(), db, m.name, "e0", handle); err == nil || m.idsIn(DeadTable) != "e0" {
				t.Errorf("%s on %T: the retry returns %v; dead: %q", name, db, err, m.idsIn(DeadTable))
			}
		}
	}
}

// The database does not tell what has become of a failed attempt until the runner ends. The event must not be acked,
// and its attempt must not count.
func TestUnsettledAttemptIsLost(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{DB: &refusingDB{m.pool, ".xx"}, Handle: failing(set())})
	close(r.ending)
	d := m.event(0, 1)
	if err := r.process(t.Context(), []*delivery{d}); !errors.As(err, new(*inboxdb.LostError)) || d.buried {
		t.Errorf("the attempt returns %v; buried: %t", err, d.buried)
	}
}

// A retry changes its message, commits and fails. The new dead letter is the only copy, and must be the original.
func TestDeadLetterOfARetryHasTheCommittedMessage(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.insertDead(m.event(0, 1), "out of stock")
	err := Retry(t.Context(), m.pool, m.name, "e0", func(ctx context.Context, tx pgx.Tx, msg Message) error {
		clear(msg.Data)
		clear(msg.Header)
		return errors.Join(tx.Commit(ctx), ErrPermanent)
	})
	if dead := m.dead(); len(dead) != 1 || string(dead[0].Data) != `{"n":1}` || dead[0].AggregateID != "a0" {
		t.Errorf("the retry returns %v; dead: %+v", err, dead)
	}
}

// Each event of a failed batch gets its own payload and headers back, also from buffers that an earlier batch has used.
func TestOriginalsOfABatch(t *testing.T) {
	t.Parallel()
	batch := func(tag string) []*delivery {
		return []*delivery{
			{Message: Message{Data: []byte(tag + "1"), Header: nats.Header{"A": {tag, "2"}}}},
			{Message: Message{Header: nats.Header{}}},
			{Message: Message{Data: []byte(tag + "345"), Header: nats.Header{"B": {tag}}}},
		}
	}
	var restored, want []*delivery
	for _, tag := range []string{"first", "second", "3"} {
		events := batch(tag)
		kept := keepOriginals(events...)
		for _, d := range events {
			clear(d.Data)
			clear(d.Header)
		}
		kept.restore(events...)
		kept.release()
		restored = append(restored, events...)
		want = append(want, batch(tag)...)
	}
	for i, d := range restored {
		if !reflect.DeepEqual(d.Message, want[i].Message) {
			t.Errorf("event %d has %q and %v", i, d.Data, d.Header)
		}
	}
}
