package test

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// waitAcked waits until a relay that listens knows that n events are stored. The stream has an event before the relay has its
// ack. Where the relay is free to confirm, WaitConfirmed proves the same.
func waitAcked(t *testing.T, r *harness.Relay, n int) {
	t.Helper()
	ask := asks(t, r.Log)
	counters := regexp.MustCompile(`(?m)^relay_events_(?:published|skipped|duplicate)_total (\d+)$`)
	sandbox.WaitFor(t, harness.Limit, fmt.Sprintf("the relay counts %d events as stored", n), func() (bool, error) {
		_, metrics := ask("/metrics")
		sum := 0
		for _, m := range counters.FindAllStringSubmatch(metrics, -1) {
			count, err := strconv.Atoi(m[1])
			if err != nil {
				return false, err
			}
			sum += count
		}
		return sum >= n, fmt.Errorf("it counts %d", sum)
	})
}

// expectLoss fails the test unless the relay has said, once, as an error, which sequences are gone.
func expectLoss(t *testing.T, r *harness.Relay, first, last int) {
	t.Helper()
	const line = `level=ERROR msg="the broker lost events that it had acked`
	if n := strings.Count(r.Log(), line); n != 1 {
		t.Errorf("the log says %d times that the broker has lost events", n)
	}
	if want := "first_sequence=" + strconv.Itoa(first) + " last_sequence=" + strconv.Itoa(last) + " "; !strings.Contains(r.Log(), want) {
		t.Errorf("the log does not say %s", want)
	}
}

// The broker loses the end of what it has acked, and PostgreSQL was told of it: those events are gone, which the relay says
// loudly, with their sequences. It goes on with what comes.
func TestBrokerLosesWhatIsConfirmed(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	f := startRestorableNATS(t)
	w := f.w
	relay := w.Start()
	insert(w, 1, 10)
	w.WaitCount(10)
	w.WaitConfirmed()
	f.keep()
	insert(w, 11, 20)
	w.WaitCount(20)
	w.WaitConfirmed()
	f.forget()
	w.ExpectIDs(eventIDs(1, 10))
	insert(w, 21, 30)
	w.ExpectIDs(append(eventIDs(1, 10), eventIDs(21, 30)...))
	w.WaitConfirmed()
	expectLoss(t, relay, 11, 20)
	stopped(t, relay)
}

// The same, before PostgreSQL was told: it sends the events again, and they are stored again.
func TestBrokerLosesWhatIsNotConfirmed(t *testing.T) {
	t.Parallel()
	f := startRestorableNATS(t)
	w := f.w
	relay := w.Start("--listen=127.0.0.1:0", "--session-timeout=20s")
	insert(w, 1, 10)
	w.WaitCount(10)
	w.WaitConfirmed()
	f.keep()
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.IsStatusUpdate() {
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	insert(w, 11, 20)
	waitAcked(t, relay, 20)
	f.forget()
	relay.WaitLog("session ended, a new one follows") // until it has seen the loss it goes on confirming
	w.PGProxy.OnPg(nil)
	w.ExpectIDs(eventIDs(1, 20))
	insert(w, 21, 30)
	w.ExpectIDs(eventIDs(1, 30))
	w.WaitConfirmed()
	expectLoss(t, relay, 11, 20)
	stopped(t, relay)
}

// With a confirm delay that is longer than the loss reaches back, PostgreSQL still has all that is lost: it is stored again,
// each event once, and only then confirmed.
func TestBrokerLosesLessThanTheConfirmDelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	f := startRestorableNATS(t)
	w := f.w
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start("--listen=127.0.0.1:0", "--confirm-delay=1h")
	insert(w, 1, 10)
	w.WaitCount(10)
	f.keep()
	insert(w, 11, 20)
	watch.Limit(walLSN(w))
	waitAcked(t, relay, 20)
	f.forget()
	w.ExpectIDs(eventIDs(1, 20))
	insert(w, 21, 30)
	w.ExpectIDs(eventIDs(1, 30))
	watch.Limit(0)
	expectLoss(t, relay, 11, 20)
	stopped(t, relay) // a drain does not wait for the delay
	if now, last := w.ConfirmedLSN(), committed(t, w, eventID(30)); now <= last {
		t.Errorf("after the stop %s is confirmed, not the event at %s", now, last)
	}
	w.ExpectIDs(eventIDs(1, 30))
}

// What was stored and not confirmed is purged, and the relay dies: the next one cannot know, stores it again, and says so, once.
// A restart with nothing that was stored before is no cause to say anything.
func TestPurgeOfWhatIsNotConfirmed(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const line = "the stream does not reach back to the slot's confirmed LSN"
	w := harness.New(t, harness.Config{Stream: window100ms})
	first := w.Start("--confirm-delay=1h")
	leads(t, first)
	insert(w, 1, 5)
	w.WaitCount(5)
	first.Crash()
	// JetStream checks for a duplicate before it checks the last id, so the probe is never stored.
	sandbox.WaitFor(t, harness.Limit, "the duplicate window passes", func() (bool, error) {
		_, err := w.JS.Publish(t.Context(), w.Subject("probe"), nil, jetstream.WithMsgID(eventID(5)), jetstream.WithExpectLastMsgID("none"))
		const wrongLastID = 10070
		refusal, is := errors.AsType[*jetstream.APIError](err)
		return is && refusal.ErrorCode == wrongLastID, err
	})
	if err := w.Stream().Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	second := w.Start()
	w.WaitCount(5)
	w.ExpectIDs(eventIDs(1, 5))
	w.WaitConfirmed()
	if n := strings.Count(second.Log(), line); n != 1 {
		t.Errorf("said %d times:\n%s", n, second.Log())
	}
	stopped(t, second)
	if err := w.Stream().Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	third := w.Start()
	leads(t, third)
	insert(w, 6, 7)
	w.WaitCount(2)
	w.WaitConfirmed()
	stopped(t, third)
	if strings.Contains(third.Log(), line) {
		t.Errorf("said for nothing:\n%s", third.Log())
	}
}
