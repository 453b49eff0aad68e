package environment

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Consumers read from a replica that is behind what their events are about. Without WaitFor they miss most rows, with WaitFor
// none.
func TestWaitForReplica(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	events, delays := 100, []time.Duration{time.Second}
	if sandbox.Thorough() {
		events, delays = 1_000, []time.Duration{0, 5 * time.Millisecond, 100 * time.Millisecond, 2 * time.Second}
	}
	p := harness.StartStandbyPair(t, sandbox.PG(t).Major())
	w := p.World(t)
	w.MustDo("slot", "create")
	w.Exec(`CREATE TABLE orders (id int PRIMARY KEY)`)
	hasty, patient := p.Connect(t, w.Database), p.Connect(t, w.Database)
	sandbox.WaitFor(t, harness.Limit, "the standby has the table", func() (there bool, err error) {
		err = hasty.QueryRow(t.Context(), `SELECT to_regclass('orders') IS NOT NULL`).Scan(&there)
		return there, err
	})
	relay := w.Start()
	for i, delay := range delays {
		replayAfter(t, hasty, delay)
		paused := delay >= time.Second // until the hasty consumer is done: a busy machine can be later than any delay
		if paused {
			if _, err := hasty.Exec(t.Context(), `SELECT pg_wal_replay_pause()`); err != nil {
				t.Fatal(err)
			}
		}
		share := events / len(delays)
		without := readOrders(t, w, hasty, share, false)
		with := readOrders(t, w, patient, share, true)
		for order := range share {
			w.Exec(`WITH placed AS (INSERT INTO orders VALUES ($1) RETURNING id)
				INSERT INTO outbox (topic, payload) SELECT 'order.created', to_jsonb(id) FROM placed`, i*share+order)
		}
		a := <-without
		if _, err := hasty.Exec(t.Context(), `SELECT pg_wal_replay_resume()`); err != nil {
			t.Fatal(err)
		}
		b := <-with
		t.Logf("%d events, replayed %s late: %d stale reads without WaitFor, %d with WaitFor", share, delay, a.stale, b.stale)
		if err := errors.Join(a.err, b.err); err != nil || b.stale > 0 || paused && a.stale < share/2 {
			t.Errorf("%d stale reads without WaitFor, %d with WaitFor, %v", a.stale, b.stale, err)
		}
	}
	waitForReplicaAtRest(t, p, w, relay, hasty)
}

// replayAfter sets how long after a commit the standby replays it.
func replayAfter(t *testing.T, standby *pgx.Conn, delay time.Duration) {
	t.Helper()
	for _, sql := range []string{fmt.Sprintf(`ALTER SYSTEM SET recovery_min_apply_delay = '%dms'`, delay.Milliseconds()), `SELECT pg_reload_conf()`} {
		if _, err := standby.Exec(t.Context(), sql); err != nil {
			t.Fatal(err)
		}
	}
}

// reads are those of a consumer that looks for the order of each event.
type reads struct {
	stale int // the order was not there
	err   error
}

// readOrders starts a consumer of the next events.
func readOrders(t *testing.T, w *harness.World, standby *pgx.Conn, events int, wait bool) <-chan reads {
	t.Helper()
	messages, err := w.NC.SubscribeSync(w.Subjects())
	if err == nil {
		err = w.NC.Flush()
	}
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan reads, 1)
	go func() {
		var r reads
		for range events {
			msg, err := messages.NextMsg(harness.Limit)
			if err == nil && wait {
				err = inbox.WaitFor(t.Context(), standby, inbox.Message{Position: msg.Header.Get(outbox.HeaderPosition)})
			}
			there := false
			if err == nil {
				err = standby.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM orders WHERE id = $1::text::int)`, string(msg.Data)).Scan(&there)
			}
			if err != nil {
				r.err = err
				break
			}
			if !there {
				r.stale++
			}
		}
		r.err = errors.Join(r.err, messages.Unsubscribe())
		done <- r
	}()
	return done
}

// waitForReplicaAtRest looks at two borders. While a replica does not replay, the wait ends with its context. And an event that
// a repair sent has the end of the WAL as its position: a server at rest never gets past that.
func waitForReplicaAtRest(t *testing.T, p harness.StandbyPair, w *harness.World, relay *harness.Relay, standby *pgx.Conn) {
	t.Helper()
	if _, err := standby.Exec(t.Context(), `SELECT pg_wal_replay_pause()`); err != nil {
		t.Fatal(err)
	}
	replayAfter(t, standby, 0)
	w.WaitConfirmed() // subscribers get a message before the stream has it
	stored := w.Count()
	fixture.Insert(w, 1, 1)
	w.WaitCount(stored + 1)
	m := inbox.Message{ID: fixture.EventID(1), Position: w.Messages()[stored].Position}
	db, err := sql.Open("pgx", p.On(w.Database))
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	if err := db.PingContext(t.Context()); err != nil { // the deadline is to end the wait, not the login
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := inbox.WaitForSQL(ctx, db, m); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a replica that does not replay: %v", err)
	}
	harness.Stopped(t, relay)
	var end, system string
	err = w.Conn.QueryRow(t.Context(), `SELECT pg_current_wal_insert_lsn()::text, system_identifier::text FROM pg_control_system()`).Scan(&end, &system)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := standby.Exec(t.Context(), `SELECT pg_wal_replay_resume()`); err != nil {
		t.Fatal(err)
	}
	ctx, cancel = context.WithTimeout(t.Context(), sandbox.Stretch(5*time.Second))
	defer cancel()
	repaired := inbox.Message{Position: "x_repair@" + system + " " + end + " 0", Header: nats.Header{outbox.HeaderRepaired: {"true"}}}
	for _, m := range []inbox.Message{m, repaired} {
		if err := errors.Join(inbox.WaitForSQL(ctx, db, m), inbox.WaitFor(ctx, standby, m)); err != nil {
			t.Error(err)
		}
	}
}
