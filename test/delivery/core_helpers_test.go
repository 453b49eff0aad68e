package delivery

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// insertPaced commits the events from first to last inside the server, each in a transaction of its own, with a pause after
// each.
func insertPaced(t *testing.T, conn *pgx.Conn, first, last int, pause time.Duration) {
	t.Helper()
	_, err := conn.Exec(t.Context(), fmt.Sprintf(`DO $$ BEGIN FOR i IN %d..%d LOOP
		INSERT INTO outbox (id, topic, payload) VALUES (%s, 'order.created', jsonb_build_object('n', i)); COMMIT;
		PERFORM pg_sleep(%f); END LOOP; END $$`, first, last, fixture.IDSQL, pause.Seconds()))
	if err != nil {
		t.Error(err) // a writer beside the test's own goroutine calls this too
	}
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
	return harness.Lines(relay.Log(), "level=WARN") - harness.Lines(relay.Log(), "level=WARN", "is not proven to be older than the slot")
}

// pace commits events one by one, at most one in 5 ms, until halt is called, which returns how many there are.
func pace(t *testing.T, w *harness.World, first int) (halt func() int) {
	t.Helper()
	conn := harness.Connect(t, w)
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
			if _, err := conn.Exec(t.Context(), fixture.InsertSQL, fixture.EventID(last+1)); err != nil {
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
