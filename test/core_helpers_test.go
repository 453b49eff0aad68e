package test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// eventID returns the id of a test's i-th event. eventIDs returns those from first to last.
func eventID(i int) string { return fmt.Sprintf("00000000-0000-7000-8000-%012x", i) }

func eventIDs(first, last int) []string {
	var ids []string
	for i := first; i <= last; i++ {
		ids = append(ids, eventID(i))
	}
	return ids
}

// idSQL is eventID in SQL, of the integer expression i.
const idSQL = `('00000000-0000-7000-8000-' || lpad(to_hex(i), 12, '0'))::uuid`

const insertSQL = `INSERT INTO outbox (id, topic, payload) VALUES ($1, 'order.created', '{"n": 1}')`

// insert commits the events from first to last, each in a transaction of its own.
func insert(w *harness.World, first, last int) {
	for i := first; i <= last; i++ {
		w.Exec(insertSQL, eventID(i))
	}
}

const insertAtOnceSQL = `INSERT INTO outbox (id, topic, payload)
	SELECT ` + idSQL + `, 'order.created', jsonb_build_object('n', i) FROM generate_series($1::int, $2::int) i`

// insertAtOnce commits the events from first to last in one statement.
func insertAtOnce(w *harness.World, first, last int) {
	w.Exec(insertAtOnceSQL, first, last)
}

// insertPaced commits the events from first to last inside the server, each in a transaction of its own, with a pause after
// each.
func insertPaced(t *testing.T, conn *pgx.Conn, first, last int, pause time.Duration) {
	t.Helper()
	_, err := conn.Exec(t.Context(), fmt.Sprintf(`DO $$ BEGIN FOR i IN %d..%d LOOP
		INSERT INTO outbox (id, topic, payload) VALUES (%s, 'order.created', jsonb_build_object('n', i)); COMMIT;
		PERFORM pg_sleep(%f); END LOOP; END $$`, first, last, idSQL, pause.Seconds()))
	if err != nil {
		t.Error(err) // a writer beside the test's own goroutine calls this too
	}
}

// window100ms is a duplicate window that hides no doubled event from a test.
func window100ms(c *jetstream.StreamConfig) { c.Duplicates = 100 * time.Millisecond }

// connect opens one more connection to the world's database.
func connect(t *testing.T, w *harness.World) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), w.Database)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

// unhurried returns a session timeout of d, and on a busy machine up to 3 s more. Some tests sit out several timeouts.
func unhurried(d time.Duration) time.Duration { return min(sandbox.Stretch(d), d+3*time.Second) }

// sessionTimeout returns the flag for a session that must not time out, even if the load rises after its start.
func sessionTimeout(d time.Duration) string {
	return "--session-timeout=" + max(sandbox.Stretch(d), d+3*time.Second).String()
}

// stopped fails the test unless the relay stops with exit code 0.
func stopped(t *testing.T, r *harness.Relay) {
	t.Helper()
	if code := r.Terminate(); code != 0 {
		t.Errorf("exit %d", code)
	}
}

// neighbours makes a table that is not published, and returns what commits a row to it.
func neighbours(w *harness.World) (write func()) {
	w.Exec(`CREATE TABLE neighbour (text text)`)
	return func() { w.Exec(`INSERT INTO neighbour VALUES (repeat('x', 100))`) }
}

// neighbourCommit waits until the slot has confirmed a neighbour's transaction that commits now. What the server was to
// send before it has been sent and settled by then.
func neighbourCommit(w *harness.World, write func()) {
	write()
	w.WaitConfirmed()
}

// moment waits for a random time: of a fault whose moment has to be any.
func moment(t testing.TB, least, most time.Duration) {
	t.Helper()
	timer := time.NewTimer(least + time.Duration(sandbox.Random(t).Int64N(int64(most-least))))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.Context().Done():
	}
}

// leads waits until a relay holds the slot.
func leads(t *testing.T, r *harness.Relay) {
	t.Helper()
	sandbox.WaitFor(t, harness.Limit, "relay leads", func() (bool, error) {
		if !r.Running() {
			t.Fatalf("it has ended:\n%s", r.Log())
		}
		return strings.Contains(r.Log(), "msg=leading"), nil
	})
}

// walLSN returns the end of what has been written.
func walLSN(w *harness.World) pglogrepl.LSN { return w.LSN("SELECT pg_current_wal_insert_lsn()") }

// serverLog returns the lines of the shared PostgreSQL's log that have the text in them.
func serverLog(t *testing.T, text string) []string {
	t.Helper()
	log, err := sandbox.PG(t).Log()
	if err != nil {
		t.Fatal(err)
	}
	var lines []string
	for line := range strings.Lines(log) {
		if strings.Contains(line, text) {
			lines = append(lines, line)
		}
	}
	return lines
}

// oneHolder fails the test unless one walsender has held the slot all the time.
func oneHolder(t *testing.T, watch *harness.Watch) {
	t.Helper()
	if pids := watch.Holders(); len(pids) != 1 {
		t.Errorf("the slot was held by %v, want one walsender all the time", pids)
	}
}

// committed returns the commit LSN of a stored event. Of the LSNs around an event it is the one that other tests' writes
// into the same WAL do not move: the event's transaction is confirmed if and only if it is less than the confirmed LSN.
func committed(t *testing.T, w *harness.World, id string) pglogrepl.LSN {
	t.Helper()
	for _, m := range w.Messages() {
		if m.ID != id {
			continue
		}
		_, position, err := outbox.ParsePosition(m.Position)
		if err != nil {
			t.Fatal(err)
		}
		return position.CommitLSN
	}
	t.Fatalf("event %s is not stored", id)
	return 0
}

// warnings counts what a relay warns of, but for one thing: while another test makes a slot on the same server, nothing
// proves that this one's publication is older than its slot.
func warnings(relay *harness.Relay) int {
	return lines(relay.Log(), "level=WARN") - lines(relay.Log(), "level=WARN", "is not proven to be older than the slot")
}

// repeat calls do again and again, with a pause before each call. stop waits for the last one, and can be called more than once.
func repeat(pause time.Duration, do func()) (stop func()) {
	ending, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			select {
			case <-ending:
				return
			case <-time.After(pause):
				do()
			}
		}
	}()
	return sync.OnceFunc(func() { close(ending); <-done })
}

// ident quotes a name for SQL.
func ident(name ...string) string { return pgx.Identifier(name).Sanitize() }

// pace commits events one by one, at most one in 5 ms, until halt is called, which returns how many there are.
func pace(t *testing.T, w *harness.World, first int) (halt func() int) {
	t.Helper()
	conn := connect(t, w)
	quit, done := make(chan struct{}), make(chan int, 1)
	go func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		last := first - 1
		for {
			select {
			case <-quit:
				done <- last
				return
			case <-tick.C:
			}
			if _, err := conn.Exec(t.Context(), insertSQL, eventID(last+1)); err != nil {
				t.Error(err)
				done <- last
				return
			}
			last++
		}
	}()
	stopped := false
	halt = func() int {
		if stopped {
			return 0
		}
		stopped = true
		close(quit)
		return <-done
	}
	t.Cleanup(func() { halt() })
	return halt
}

// starts fails the test unless PostgreSQL has logged n starts of the slot, all at 0/0.
func starts(t *testing.T, w *harness.World, n int) {
	t.Helper()
	var found int
	for _, line := range serverLog(t, "received replication command: START_REPLICATION") {
		if !strings.Contains(line, w.Slot) {
			continue
		}
		found++
		if !strings.Contains(line, " LOGICAL 0/0") {
			t.Errorf("replication starts at a position of the relay's own: %s", line)
		}
	}
	if found != n {
		t.Errorf("%d starts of replication in the server's log, want %d", found, n)
	}
}
