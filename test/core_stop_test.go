package test

import (
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Relay is stopped repeatedly while events are written. Each stop takes at most 5 s, and no event is lost or doubled.
func TestStopsUnderLoadLoseNothing(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: window100ms})
	watch := w.Watch()
	defer watch.Stop()
	halt := pace(t, w, 1)
	var slowest time.Duration
	stops := sandbox.Scale(5, 20)
	for range stops {
		relay := w.Start()
		leads(t, relay)
		moment(t, 0, 300*time.Millisecond)
		began := time.Now()
		stopped(t, relay)
		slowest = max(slowest, time.Since(began))
	}
	if slowest > sandbox.Stretch(5*time.Second) {
		t.Errorf("a stop took %s", slowest)
	}
	last := halt()
	relay := w.Start()
	w.ExpectIDs(eventIDs(1, last))
	w.WaitConfirmed()
	stopped(t, relay)
	if pids := watch.Holders(); len(pids) > stops+1 {
		t.Errorf("%d sessions of %d relays", len(pids), stops+1)
	}
}

// While NATS does not answer, a stop ends after the drain timeout and leaves the events to the next relay. A second
// signal ends relay at once.
func TestStopWhileNATSIsFrozen(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start("--drain-timeout=2s", "--ack-timeout=500ms")
	insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed()
	w.NATSProxy.Freeze()
	insertAtOnce(w, 2, 6)
	watch.Limit(walLSN(w))
	relay.WaitLog("events_waiting=5 ") // they are read
	began := time.Now()
	stopped(t, relay)
	if took := time.Since(began); took < 1500*time.Millisecond || took > sandbox.Stretch(5*time.Second) {
		t.Errorf("it stopped after %s, its drain timeout is 2 s", took)
	}
	if !strings.Contains(relay.Log(), "level=WARN msg=\"the drain timeout has passed") || !strings.Contains(relay.Log(), "events_left=5") {
		t.Error("no warning tells that 5 events are left")
	}

	watch.Limit(0)
	w.NATSProxy.Thaw()
	relay = w.Start("--drain-timeout=1h", "--ack-timeout=500ms")
	w.WaitCount(6)
	w.WaitConfirmed()
	w.NATSProxy.Freeze()
	insert(w, 7, 7)
	relay.WaitLog("event_id=" + eventID(7))
	signal := func() {
		if err := relay.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
	}
	signal()
	relay.WaitLog("stopping: storing the pending events")
	signal()
	began = time.Now()
	if code := relay.Exit(); code != 1 || time.Since(began) > sandbox.Stretch(2*time.Second) {
		t.Errorf("second signal: exit %d after %s, want 1 at once", code, time.Since(began))
	}
	says(t, "the relay", relay.Log(), "a second signal: ending at once")

	w.NATSProxy.Thaw()
	relay = w.Start()
	w.ExpectIDs(eventIDs(1, 7))
	w.WaitConfirmed()
	stopped(t, relay)
}

// A relay that knows of no broker does not wait for one when it is asked to stop: the next relay may start.
func TestStopWithoutBroker(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: window100ms})
	relay := w.Start("--drain-timeout=1h")
	leads(t, relay)
	insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed() // the relay knows that it is stored
	refuse(t, w.NATSProxy, true)
	insert(w, 2, 6)
	waitPause(t, relay, "no connection", attempt(2, "connect to NATS at "))
	relay.WaitLog("events_waiting=5 ")
	began := time.Now()
	stopped(t, relay)
	if took := time.Since(began); took > sandbox.Stretch(3*time.Second) {
		t.Errorf("it stopped after %s", took)
	}
	says(t, "the relay", relay.Log(), `msg="no broker: the next relay sends the pending events" code=events_left events_left=5`)
	refuse(t, w.NATSProxy, false)
	relay = w.Start()
	w.ExpectIDs(eventIDs(1, 6))
	w.WaitConfirmed()
	stopped(t, relay)
}

// After a restart relay continues at the slot's LSN, not at the server's current one.
func TestRestartContinuesAtTheSlotsLSN(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed()
	stopped(t, relay)
	insert(w, 2, 101)
	relay = w.Start()
	w.ExpectIDs(eventIDs(1, 101))
	w.WaitConfirmed()
	stopped(t, relay)
	starts(t, w, 2)
}

// The slot survives SIGTERM, SIGINT and SIGKILL, and the next relay delivers what was committed in between.
func TestSlotSurvivesEveryKindOfExit(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: window100ms})
	watch := w.Watch()
	defer watch.Stop()
	last := 0
	for _, end := range []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGKILL} {
		relay := w.Start()
		insert(w, last+1, last+10)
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
		insert(w, last+1, last+10)
		last += 10
	}
	relay := w.Start()
	w.ExpectIDs(eventIDs(1, last))
	w.WaitConfirmed()
	stopped(t, relay)
}

// The confirmed LSN stays behind by the delay; a stop does not wait for it.
func TestConfirmDelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const delay = 1500 * time.Millisecond
	w := harness.New(t, harness.Config{Stream: window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start("--confirm-delay=" + delay.String())
	leads(t, relay)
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
	insert(w, 1, 1)
	w.WaitCount(1)
	stored := time.Now()
	first := committed(t, w, eventID(1))
	sandbox.WaitFor(t, harness.Limit, "the event is confirmed", func() (bool, error) { return w.ConfirmedLSN() > first, nil })
	mu.Lock()
	i := slices.IndexFunc(updates, func(u update) bool { return u.lsn > first })
	if at := updates[i].at; at.Sub(began) < delay || at.Sub(stored) > delay+sandbox.Stretch(2*time.Second) {
		t.Errorf("confirmed %s after the insert and %s after it was seen stored, the delay is %s", at.Sub(began), at.Sub(stored), delay)
	}
	mu.Unlock()
	w.PGProxy.OnPg(nil)
	stopped(t, relay)

	relay = w.Start("--confirm-delay=1h")
	insert(w, 2, 11)
	w.WaitCount(11)
	if now, second := w.ConfirmedLSN(), committed(t, w, eventID(2)); now > second {
		t.Errorf("%s is confirmed in spite of the delay: the event at %s too", now, second)
	}
	relay.Crash() // everything that waited for its delay comes again, and is found in the stream
	relay = w.Start("--confirm-delay=1h")
	insert(w, 12, 12)
	w.ExpectIDs(eventIDs(1, 12))
	began = time.Now()
	stopped(t, relay)
	if took := time.Since(began); took > sandbox.Stretch(5*time.Second) {
		t.Errorf("it stopped after %s", took)
	}
	if now, last := w.ConfirmedLSN(), committed(t, w, eventID(12)); now <= last {
		t.Errorf("after the stop %s is confirmed, not the event at %s", now, last)
	}
}
