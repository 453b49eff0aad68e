package delivery

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Relay is stopped repeatedly while events are written. No stop waits for the drain timeout, and no event is lost or
// doubled.
func TestStopsUnderLoadLoseNothing(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	halt := pace(t, w, 1)
	stops := 20
	for range stops {
		relay := w.Start("--drain-timeout=1h")
		harness.Leads(t, relay)
		sandbox.AnyMoment(t, 0, 300*time.Millisecond)
		harness.Stopped(t, relay)
	}
	last := halt()
	relay := w.Start()
	w.ExpectIDs(fixture.EventIDs(1, last))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if pids := watch.Holders(); len(pids) > stops+1 {
		t.Errorf("%d sessions of %d relays", len(pids), stops+1)
	}
}

// The deadlines of test/sim end with the pump. Here the workers beside it would outlast the test, unless the stop
// interrupts them: the audit and the keeper of partitions pause for an hour, and a trigger holds retention up for ever.
// BenchmarkStop measures the whole stop.
func TestStopWaitsForNoWorker(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Exec(fmt.Sprintf(fixture.HoldFunction, "trigger", "RETURN NULL;"))
	s.Exec(`CREATE TRIGGER hold BEFORE DELETE ON outbox EXECUTE FUNCTION hold()`)
	defer s.Exec(`INSERT INTO released DEFAULT VALUES`)
	s.CreatedAt = fixture.TwoDaysAgo
	s.Deliver(1)
	s.Stop()
	s.Run("--retention=24h", "--audit-every=1h", "--drain-timeout=1h", "--listen=127.0.0.1:0")
	s.AwaitHeld()
	harness.Stopped(t, s.Relay)
}

// unanswered commits the events from first to last, and returns once the relay has sent the first. They never reach
// NATS, but the connection stays alive.
func unanswered(t *testing.T, w *harness.World, first, last int) {
	t.Helper()
	var sent atomic.Bool
	w.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if m.Op != "HPUB" {
			return sandbox.Forward
		}
		sent.Store(true)
		return sandbox.Drop
	})
	fixture.InsertAtOnce(w, first, last)
	sandbox.WaitFor(t, harness.Limit, "the relay sends an event", func() (bool, error) { return sent.Load(), nil })
}

// noteTurns notes the turns of a relay's loop that send a status update. after counts those that began after a time.
// It reads the relay's own clock in the updates, so a stall of the machine can only lower the count.
func noteTurns(w *harness.World) (after func(time.Time) int) {
	var mu sync.Mutex
	turns := map[time.Time]bool{}
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.IsStatusUpdate() {
			mu.Lock()
			defer mu.Unlock()
			turns[m.Clock] = true
		}
		return sandbox.Forward
	})
	return func(from time.Time) (n int) {
		mu.Lock()
		defer mu.Unlock()
		for at := range turns {
			if at.After(from) {
				n++
			}
		}
		return n
	}
}

// While NATS does not answer, a stop ends after the drain timeout and leaves the events to the next relay. A second
// signal ends relay at once.
func TestStopWhileNATSDoesNotAnswer(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const drain = time.Second
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	// With this session timeout a status update is due every 3.3 s, so three fit into the default drain timeout.
	relay := w.Start("--session-timeout=10s", "--drain-timeout="+drain.String(), "--ack-timeout=1h",
		"--listen=127.0.0.1:0")
	signal := func() {
		if err := relay.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
	}
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed()
	unanswered(t, w, 2, 6)
	harness.AwaitMetric(t, relay, "relay_window_events 5")
	watch.Limit(walLSN(w))
	turnsAfter := noteTurns(w)
	began := time.Now()
	signal()
	relay.WaitLog("stopping: storing the pending events")
	drainEnd := time.Now().Add(drain) // at the latest
	harness.Exits(t, relay, 0, `level=WARN msg="the drain timeout has passed`, "events_left=5")
	if took := time.Since(began); took < drain {
		t.Errorf("it stopped after %s, its drain timeout is %s", took, drain)
	}
	if n := turnsAfter(drainEnd); n > 1 {
		t.Errorf("its loop turned %d times after the drain timeout, want the first turn to be the last", n)
	}

	watch.Limit(0)
	w.NATSProxy.OnNATS(nil)
	relay = w.Start("--drain-timeout=1h", "--ack-timeout=1h")
	w.WaitCount(6)
	w.WaitConfirmed()
	unanswered(t, w, 7, 7)
	signal()
	relay.WaitLog("stopping: storing the pending events")
	signal()
	harness.Exits(t, relay, 1, "a second signal: ending at once")
	if strings.Contains(relay.Log(), "msg=stopped") {
		t.Error("it has drained to the end in spite of the second signal")
	}

	w.NATSProxy.OnNATS(nil)
	relay = w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 7))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// A relay that knows of no broker does not wait for one when it is asked to stop: the next relay may start.
func TestStopWithoutBroker(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	relay := w.Start("--drain-timeout=1h")
	harness.Leads(t, relay)
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed() // the relay knows that it is stored
	refuse(t, w.NATSProxy, true)
	fixture.Insert(w, 2, 6)
	waitPause(t, relay, "no connection", attempt(2, "connect to NATS at "))
	relay.WaitLog("events_waiting=5 ")
	harness.Stopped(t, relay)
	harness.Says(t, "the relay", relay.Log(), `msg="no broker: the next relay sends the pending events" code=events_left events_left=5`)
	refuse(t, w.NATSProxy, false)
	relay = w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 6))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// After a restart relay continues at the slot's LSN, not at the server's current one.
func TestRestartContinuesAtTheSlotsLSN(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	fixture.Insert(w, 2, 101)
	relay = w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 101))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	starts(t, w, 2)
}

// The slot survives SIGTERM, SIGINT and SIGKILL, and the next relay delivers what was committed in between.
func TestSlotSurvivesEveryKindOfExit(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	last := 0
	for _, end := range []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGKILL} {
		relay := w.Start()
		fixture.Insert(w, last+1, last+10)
		last += 10
		w.WaitCount(last)
		if err := relay.Signal(end); err != nil {
			t.Fatal(err)
		}
		if code := relay.Exit(); code != 0 && end != syscall.SIGKILL {
			t.Errorf("%v: exit %d", end, code)
		}
		var slots int
		err := w.Conn.QueryRow(t.Context(), `SELECT count(*) FROM pg_replication_slots WHERE slot_name = $1`, w.Slot).Scan(&slots)
		if err != nil || slots != 1 {
			t.Fatalf("after %v: %d slots, %v", end, slots, err)
		}
		fixture.Insert(w, last+1, last+10)
		last += 10
	}
	relay := w.Start()
	w.ExpectIDs(fixture.EventIDs(1, last))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// The confirmed LSN stays behind by the delay; a stop does not wait for it.
func TestConfirmDelay(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const delay = 1500 * time.Millisecond
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start("--confirm-delay=" + delay.String())
	harness.Leads(t, relay)
	type update struct {
		at  time.Time
		lsn pglogrepl.LSN
	}
	var mu sync.Mutex
	var updates []update
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.IsStatusUpdate() {
			mu.Lock()
			defer mu.Unlock()
			updates = append(updates, update{time.Now(), m.Flush})
		}
		return sandbox.Forward
	})
	began := time.Now()
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	first := committed(t, w, fixture.EventID(1))
	sandbox.WaitFor(t, harness.Limit, "the event is confirmed", func() (bool, error) { return w.ConfirmedLSN() > first, nil })
	mu.Lock()
	i := slices.IndexFunc(updates, func(u update) bool { return u.lsn > first })
	if after := updates[i].at.Sub(began); after < delay {
		t.Errorf("confirmed %s after the insert, the delay is %s", after, delay)
	}
	mu.Unlock()
	w.PGProxy.OnPg(nil)
	harness.Stopped(t, relay)

	relay = w.Start("--confirm-delay=1h")
	fixture.Insert(w, 2, 11)
	w.WaitCount(11)
	if now, second := w.ConfirmedLSN(), committed(t, w, fixture.EventID(2)); now > second {
		t.Errorf("%s is confirmed in spite of the delay: the event at %s too", now, second)
	}
	relay.Crash() // everything that waited for its delay comes again, and is found in the stream
	relay = w.Start("--confirm-delay=1h", "--drain-timeout=1h")
	fixture.Insert(w, 12, 12)
	w.ExpectIDs(fixture.EventIDs(1, 12))
	harness.Stopped(t, relay)
	if now, last := w.ConfirmedLSN(), committed(t, w, fixture.EventID(12)); now <= last {
		t.Errorf("after the stop %s is confirmed, not the event at %s", now, last)
	}
}
