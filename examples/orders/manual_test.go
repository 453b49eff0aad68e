package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Two replicas that are built from docs/any-language.md give each event one effect, in commit order, and relay's commands work
// with their tables. The judge is the test's own list of the orders that it has committed.
func TestConsumerOfTheManual(t *testing.T) {
	t.Parallel()
	r := followManual(t)
	r.startReplica()
	r.startReplica()

	for _, fault := range []fault{r.loseAck, r.commitLate, r.rollBackLate, r.freeze, r.fail} {
		r.placeWith(fault)
		for range 5 {
			r.place()
		}
	}
	r.Exec(`INSERT INTO outbox (topic, payload) VALUES ('order.ignored', '{}'), ('outside.the.filter', '{}')`)
	r.expectEffects()
	r.expectVerdict(0, counts{"handled": 31})
	r.faults.Range(func(order, _ any) bool {
		t.Errorf("the fault of order %s has not happened", order)
		return true
	})

	// A recreated JetStream consumer delivers every event again.
	check(t, r.JS.DeleteConsumer(t.Context(), "OUTBOX", "shipping"))
	r.place()
	r.expectEffects()
	r.expectVerdict(0, counts{"handled": 32})

	r.testDeadLetters()
	r.testLostEffect()
	r.testPruning()
	r.testRenewal(t, r.inbox, "shipping")
}

// reader has followed docs/any-language.md beside a restricted shop.
type reader struct {
	*shop
	t      *testing.T
	manual page

	inboxURL string    // of the consumer's database
	inbox    *pgx.Conn // the test's session there

	orders []string // in the order in which they must be shipped
	faults sync.Map // by payload; each happens once
}

// fault disturbs a replica's transaction between the effect and the commit.
type fault func(ctx context.Context, tx pgx.Tx, m jetstream.Msg) error

// counts are the states of verify that have events.
type counts map[string]int

// followManual prepares the consumer's database, and starts no replica.
func followManual(t *testing.T) *reader {
	t.Helper()
	r := &reader{
		shop: openRestrictedShop(t, "shipping"), t: t, manual: readPage(t, "any-language.md"), inboxURL: sandbox.Database(t),
	}
	var err error
	r.inbox, err = pgx.Connect(t.Context(), r.inboxURL)
	check(t, err)
	t.Cleanup(func() { _ = r.inbox.Close(context.Background()) })

	ddl, _, _ := strings.Cut(r.manual.block(t, "relay outbox ddl"), "|")
	r.execInbox(r.succeeds(ddl))
	r.execInbox(`CREATE TABLE shipments (n bigint GENERATED ALWAYS AS IDENTITY, order_id text NOT NULL)`)
	return r
}

func (r *reader) startReplica() {
	t := r.t
	db, err := pgxpool.New(t.Context(), r.inboxURL)
	check(t, err)
	t.Cleanup(db.Close)
	refused := func(_ *nats.Conn, _ *nats.Subscription, err error) { t.Error(err) }
	nc, err := nats.Connect(r.natsURL("shipping"), nats.ErrorHandler(refused))
	check(t, err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	check(t, err)

	program := &replica{recipe: readRecipe(t, r.manual), db: db, js: js, beforeCommit: r.disturb}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for t.Context().Err() == nil {
			if err := program.turn(t.Context()); err != nil {
				t.Log("a replica continues after:", err)
			}
		}
	})
}

func (r *reader) disturb(ctx context.Context, tx pgx.Tx, m jetstream.Msg) error {
	planned, found := r.faults.LoadAndDelete(string(m.Data()))
	if !found {
		return nil
	}
	return planned.(fault)(ctx, tx, m)
}

// expire makes JetStream deliver a message again at once, as it would after ack_wait. The replica can still answer it.
func (r *reader) expire(m jetstream.Msg) error { return r.NC.Publish(m.Reply(), []byte("-NAK")) }

// loseAck commits, and then leaves JetStream without an answer.
func (r *reader) loseAck(ctx context.Context, tx pgx.Tx, m jetstream.Msg) error {
	if err := tx.Commit(ctx); err != nil {
		return err
	}
	return errors.Join(errNoAnswer, r.expire(m))
}

// commitLate keeps the transaction open until the other replica has got the same event, and waits at its claim.
func (r *reader) commitLate(ctx context.Context, tx pgx.Tx, m jetstream.Msg) error {
	if err := r.expire(m); err != nil {
		return err
	}
	return r.awaitSession(ctx, tx, `EXISTS (SELECT FROM pg_stat_activity WHERE $1 = ANY (pg_blocking_pids(pid)))`)
}

func (r *reader) rollBackLate(ctx context.Context, tx pgx.Tx, m jetstream.Msg) error {
	return errors.Join(r.commitLate(ctx, tx, m), errors.New("the effect fails while the other replica waits"))
}

// freeze does nothing until PostgreSQL ends the session. It only shortens a timeout that the page has set.
func (r *reader) freeze(ctx context.Context, tx pgx.Tx, m jetstream.Msg) error {
	if err := r.commitLate(ctx, tx, m); err != nil {
		return err
	}
	_, err := tx.Exec(ctx, `SELECT set_config(name, '10ms', true) FROM pg_settings
		WHERE name = 'idle_in_transaction_session_timeout' AND setting <> '0'`)
	if err != nil {
		return err
	}
	return errors.Join(errNoAnswer, r.awaitSession(ctx, tx, `NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1)`))
}

func (r *reader) fail(context.Context, pgx.Tx, jetstream.Msg) error {
	return errors.New("the effect fails")
}

// awaitSession waits for a condition on the process id of a replica's session. It may run outside the test's goroutine.
func (r *reader) awaitSession(ctx context.Context, tx pgx.Tx, condition string) error {
	err := sandbox.Until(ctx, harness.Limit, condition, func() (holds bool, err error) {
		err = r.db.QueryRow(ctx, "SELECT "+condition, tx.Conn().PgConn().PID()).Scan(&holds)
		return holds, err
	})
	if err != nil {
		r.t.Error(err)
	}
	return err
}

// place commits the event of a new order.
func (r *reader) place() { r.placeWith(nil) }

func (r *reader) placeWith(f fault) {
	order := fmt.Sprint("order ", len(r.orders)+1)
	payload := fmt.Sprintf(`{"id": %q}`, order)
	if f != nil {
		r.faults.Store(payload, f)
	}
	r.Exec(`INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('order.placed', $1, $2)`, order, payload)
	r.orders = append(r.orders, order)
}

// expectEffects waits for the shipment of the last order, and then compares all shipments with the orders.
func (r *reader) expectEffects() {
	r.t.Helper()
	r.awaitInbox(`EXISTS (SELECT FROM shipments WHERE order_id = $1)`, r.orders[len(r.orders)-1])
	shipped := column(r.t, r.inbox, `SELECT order_id FROM shipments ORDER BY n`)
	check(r.t, harness.Difference(r.orders, shipped))
}

// expectVerdict waits until the page's verify gives a result. The last events may still be on their way.
func (r *reader) expectVerdict(wantCode int, want counts) {
	r.t.Helper()
	sandbox.WaitFor(r.t, harness.Limit, fmt.Sprint("verify counts ", want), func() (bool, error) {
		code, output := r.run(r.manual.block(r.t, "relay verify") + " --json")
		var report struct{ Consumers []struct{ Counts counts } }
		if err := json.Unmarshal([]byte(output), &report); err != nil || len(report.Consumers) != 1 {
			return false, fmt.Errorf("it prints %s", output)
		}
		got := report.Consumers[0].Counts
		maps.DeleteFunc(got, func(_ string, n int) bool { return n == 0 })
		return code == wantCode && maps.Equal(got, want), fmt.Errorf("it exits with %d, and counts %v", code, got)
	})
}

// A replay deletes the id of a dead letter, and its event comes again. A retry of the dead letter would then double the effect.
func TestManualDeletesTheDeadLetterOfAnEventThatComesAgain(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	r := followManual(t)
	r.place()
	id := column(t, r.Conn, `SELECT id::text FROM outbox`)[0]
	r.execInbox(readRecipe(t, r.manual).storeDead, id, 1, "outbox.order.placed", "{}", []byte("{}"), "an earlier failure", 1)
	r.startReplica()
	r.expectEffects()
	if dead := column(t, r.inbox, `SELECT event_id FROM inbox_dead`); len(dead) > 0 {
		t.Errorf("the handled event is still a dead letter: %q", dead)
	}
}

func (r *reader) testDeadLetters() {
	// Neither an unreadable event nor a message without an id blocks the next order.
	r.Exec(`INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('order.placed', 'the aggregate', '"unreadable"')`)
	r.awaitInbox(`EXISTS (SELECT FROM inbox_dead)`)
	_, err := r.JS.Publish(r.t.Context(), "outbox.order.placed", []byte(`{"id": "foreign"}`))
	check(r.t, err)
	r.place()
	r.expectEffects()
	r.expectVerdict(0, counts{"handled": 33, "dead": 2})
	if list := r.succeeds("relay inbox dead --json"); !strings.Contains(list, "the aggregate") {
		r.t.Errorf("relay has not read the headers of the dead letter:\n%s", list)
	}

	// The retry of the unreadable event fails again, and that of the other message ships it.
	r.succeeds("relay inbox retry --consumer shipping --all")
	r.awaitInbox(`NOT EXISTS (SELECT FROM inbox_dead WHERE attempts < 0)`)
	r.orders = append(r.orders, "foreign")
	r.expectEffects()
	r.expectVerdict(0, counts{"handled": 34, "dead": 1})

	unreadable := column(r.t, r.inbox, `SELECT event_id FROM inbox_dead`)[0]
	r.succeeds("relay inbox discard --consumer shipping --event " + unreadable)
	r.expectVerdict(0, counts{"handled": 34, "discarded": 1})
}

// testLostEffect takes the first order's transaction back, as a failover of the consumer's database can.
func (r *reader) testLostEffect() {
	lost := r.orders[0]
	id := column(r.t, r.Conn, `SELECT id::text FROM outbox WHERE aggregate_id = $1`, lost)[0]
	r.execInbox(`DELETE FROM shipments WHERE order_id = $1`, lost)
	r.execInbox(`DELETE FROM processed_events WHERE event_id = $1`, id)
	r.expectVerdict(3, counts{"handled": 33, "discarded": 1, "lost": 1})
	r.redeliver()
	r.orders = append(r.orders[1:], lost)
	r.expectEffects()
	r.expectVerdict(0, counts{"handled": 34, "discarded": 1})
}

// redeliver runs the command that verify advises, without its dry run.
func (r *reader) redeliver() {
	_, report := r.run(r.manual.block(r.t, "relay verify"))
	_, advice, _ := strings.Cut(report, "next: ")
	command, _, isDryRun := strings.Cut(advice, "--dry-run")
	if !isDryRun {
		r.t.Fatalf("verify advises no dry run:\n%s", report)
	}
	r.succeeds(strings.Replace(command, " URL", ` "$CONSUMER_DATABASE_URL"`, 1))
}

func (r *reader) prune() { r.execInbox(r.manual.block(r.t, "DELETE FROM processed_events")) }

func (r *reader) testPruning() {
	r.execInbox(`INSERT INTO processed_events (consumer, event_id, processed_at) VALUES
		('shipping', 'old', now() - interval '12 days'),
		('shipping', 'can be repaired', now() - interval '10 days'),
		('shipping', 'held', now() - interval '12 days'),
		('billing', 'of another service', now() - interval '12 days')`)
	r.execInbox(`INSERT INTO inbox_held (consumer, event_id, aggregate_id, stream, stream_sequence, subject, headers, payload)
		VALUES ('shipping', 'held', 'a', 'OUTBOX', 1, 'x', '{}', ''), ('billing', 'old', 'a', 'OUTBOX', 2, 'x', '{}', '')`)
	r.prune()
	kept := column(r.t, r.inbox, `SELECT event_id FROM processed_events WHERE processed_at < now() - interval '1 day' ORDER BY 1`)
	if want := []string{"can be repaired", "held", "of another service"}; !slices.Equal(kept, want) {
		r.t.Errorf("pruning has kept %q, want %q", kept, want)
	}
	r.execInbox(`DELETE FROM inbox_held`)
	r.expectVerdict(0, counts{"handled": 34, "discarded": 1})
}

// run runs a command line of relay, with the NATS user of the checklist.
func (r *reader) run(line string) (code int, stdout string) {
	args := strings.Fields(line)
	if i := slices.Index(args, `"$CONSUMER_DATABASE_URL"`); i >= 0 {
		args[i] = r.inboxURL
	}
	env := []string{
		"DATABASE_URL=" + r.Database, "NATS_URL=" + r.natsURL("relay"), "RELAY_SLOT=" + r.Slot,
		"RELAY_PUBLICATION=" + r.Publication, "RELAY_INBOX_URL=" + r.inboxURL,
	}
	var out strings.Builder
	code = app.Run(r.t.Context(), args, &out, r.t.Output(), env)
	return code, out.String()
}

func (r *reader) succeeds(line string) (stdout string) {
	r.t.Helper()
	code, stdout := r.run(line)
	if code != 0 {
		r.t.Fatalf("%s exits with %d:\n%s", line, code, stdout)
	}
	return stdout
}

func (r *reader) execInbox(sql string, args ...any) {
	r.t.Helper()
	_, err := r.inbox.Exec(r.t.Context(), sql, args...)
	check(r.t, err)
}

func (r *reader) awaitInbox(condition string, args ...any) {
	r.t.Helper()
	sandbox.WaitFor(r.t, harness.Limit, condition, func() (holds bool, err error) {
		err = r.inbox.QueryRow(r.t.Context(), "SELECT "+condition, args...).Scan(&holds)
		return holds, err
	})
}
