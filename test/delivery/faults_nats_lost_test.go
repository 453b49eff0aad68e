package delivery

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// waitAcked waits until a relay that listens knows that n events are stored. The stream has an event before the relay has its
// ack. Where the relay is free to confirm, WaitConfirmed proves the same.
func waitAcked(t *testing.T, r *harness.Relay, n int) {
	t.Helper()
	ask := harness.Asks(t, r.Log)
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
	f := harness.StartRestorableNATS(t)
	w := f.World
	relay := w.Start()
	fixture.Insert(w, 1, 10)
	w.WaitCount(10)
	w.WaitConfirmed()
	f.Keep()
	fixture.Insert(w, 11, 20)
	w.WaitCount(20)
	w.WaitConfirmed()
	f.Forget()
	w.ExpectIDs(fixture.EventIDs(1, 10))
	fixture.Insert(w, 21, 30)
	w.ExpectIDs(append(fixture.EventIDs(1, 10), fixture.EventIDs(21, 30)...))
	w.WaitConfirmed()
	expectLoss(t, relay, 11, 20)
	harness.Stopped(t, relay)
}

// The same, before PostgreSQL was told: it sends the events again, and they are stored again.
func TestBrokerLosesWhatIsNotConfirmed(t *testing.T) {
	t.Parallel()
	f := harness.StartRestorableNATS(t)
	w := f.World
	relay := w.Start("--listen=127.0.0.1:0", "--session-timeout=20s")
	fixture.Insert(w, 1, 10)
	w.WaitCount(10)
	w.WaitConfirmed()
	f.Keep()
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.IsStatusUpdate() {
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	fixture.Insert(w, 11, 20)
	waitAcked(t, relay, 20)
	f.Forget()
	relay.WaitLog("session ended, a new one follows") // until it has seen the loss it goes on confirming
	w.PGProxy.OnPg(nil)
	w.ExpectIDs(fixture.EventIDs(1, 20))
	fixture.Insert(w, 21, 30)
	w.ExpectIDs(fixture.EventIDs(1, 30))
	w.WaitConfirmed()
	expectLoss(t, relay, 11, 20)
	harness.Stopped(t, relay)
}

// With a confirm delay that is longer than the loss reaches back, PostgreSQL still has all that is lost: it is stored again,
// each event once, and only then confirmed.
func TestBrokerLosesLessThanTheConfirmDelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	f := harness.StartRestorableNATS(t)
	w := f.World
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start("--listen=127.0.0.1:0", "--confirm-delay=1h")
	fixture.Insert(w, 1, 10)
	w.WaitCount(10)
	f.Keep()
	fixture.Insert(w, 11, 20)
	watch.Limit(walLSN(w))
	waitAcked(t, relay, 20)
	f.Forget()
	w.ExpectIDs(fixture.EventIDs(1, 20))
	fixture.Insert(w, 21, 30)
	w.ExpectIDs(fixture.EventIDs(1, 30))
	watch.Limit(0)
	expectLoss(t, relay, 11, 20)
	harness.Stopped(t, relay) // a drain does not wait for the delay
	if now, last := w.ConfirmedLSN(), committed(t, w, fixture.EventID(30)); now <= last {
		t.Errorf("after the stop %s is confirmed, not the event at %s", now, last)
	}
	w.ExpectIDs(fixture.EventIDs(1, 30))
}

// What was stored and not confirmed is purged, and the relay dies: the next one cannot know, stores it again, and says so, once.
// A restart with nothing that was stored before is no cause to say anything.
func TestPurgeOfWhatIsNotConfirmed(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const line = "the stream does not reach back to the slot's confirmed LSN"
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	first := w.Start("--confirm-delay=1h")
	harness.Leads(t, first)
	fixture.Insert(w, 1, 5)
	w.WaitCount(5)
	first.Crash()
	// JetStream checks for a duplicate before it checks the last id, so the probe is never stored.
	sandbox.WaitFor(t, harness.Limit, "the duplicate window passes", func() (bool, error) {
		_, err := w.JS.Publish(t.Context(), w.Subject("probe"), nil, jetstream.WithMsgID(fixture.EventID(5)), jetstream.WithExpectLastMsgID("none"))
		const wrongLastID = 10070
		refusal, is := errors.AsType[*jetstream.APIError](err)
		return is && refusal.ErrorCode == wrongLastID, err
	})
	if err := w.Stream().Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	second := w.Start()
	w.WaitCount(5)
	w.ExpectIDs(fixture.EventIDs(1, 5))
	w.WaitConfirmed()
	if n := strings.Count(second.Log(), line); n != 1 {
		t.Errorf("said %d times:\n%s", n, second.Log())
	}
	harness.Stopped(t, second)
	if err := w.Stream().Purge(t.Context()); err != nil {
		t.Fatal(err)
	}
	third := w.Start()
	harness.Leads(t, third)
	fixture.Insert(w, 6, 7)
	w.WaitCount(2)
	w.WaitConfirmed()
	harness.Stopped(t, third)
	if strings.Contains(third.Log(), line) {
		t.Errorf("said for nothing:\n%s", third.Log())
	}
}
