package delivery

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The stream already holds some of the events, from another publisher. Relay counts them as stored and does not store
// them twice.
func TestDuplicateCountsAsStored(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	watch := w.Watch()
	defer watch.Stop()
	elsewhere := []int{1, 7, 500, 1000}
	want := make([]string, 0, 1000)
	for _, i := range elsewhere {
		want = append(want, fixture.EventID(i))
		if _, err := w.JS.Publish(t.Context(), w.Subject("order.created"), fmt.Appendf(nil, `{"n": %d}`, i), jetstream.WithMsgID(fixture.EventID(i))); err != nil {
			t.Fatal(err)
		}
	}
	for i, next := 1, 0; i <= 1000; i++ {
		if next < len(elsewhere) && i == elsewhere[next] {
			next++
			continue
		}
		want = append(want, fixture.EventID(i))
	}
	fixture.InsertAtOnce(w, 1, 1000)
	relay := w.Start()
	w.ExpectIDs(want)
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if n := known(t, relay); n != len(elsewhere) {
		t.Errorf("the log says of %d events that they count as stored, want %d", n, len(elsewhere))
	}
	oneHolder(t, watch)
}

// known returns of how many events a relay has said that the stream had them before.
func known(t *testing.T, r *harness.Relay) (events int) {
	t.Helper()
	for _, line := range regexp.MustCompile(`the stream has had these events before: they count as stored" code=events_known events=(\d+)`).FindAllStringSubmatch(r.Log(), -1) {
		n, err := strconv.Atoi(line[1])
		if err != nil {
			t.Fatal(err)
		}
		events += n
	}
	return events
}

// A relay dies with events stored and not confirmed, and the stream has removed them since, as a work queue does. The next one learns
// of each by sending it. That is progress, no fault: nothing is paused, and the log has one line for all of them.
func TestKnownEventsAreNoFault(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) {
		c.Retention, c.Duplicates = jetstream.WorkQueuePolicy, time.Hour
	}})
	events := sandbox.Scale(30, 300)
	first := w.Start("--confirm-delay=1h")
	fixture.InsertAtOnce(w, 1, events)
	w.WaitCount(events)
	first.Crash()
	if err := w.Stream().Purge(t.Context()); err != nil { // a quick consumer
		t.Fatal(err)
	}
	fixture.Insert(w, events+1, events+1)
	// A run of duplicates also ends when the window is empty, so no answer may come before the relay has read them all.
	hook, _ := sandbox.HoldFirst(sandbox.IsPublish)
	w.NATSProxy.OnNATS(hook)
	second := w.Start("--listen=127.0.0.1:0")
	harness.AwaitMetric(t, second, fmt.Sprint("relay_window_events ", events+1))
	w.NATSProxy.OnNATS(nil)
	w.NATSProxy.Release()
	w.WaitCount(1)
	w.WaitConfirmed()
	harness.Stopped(t, second)
	if n := known(t, second); n != events || strings.Count(second.Log(), "count as stored") != 1 {
		t.Errorf("the log says of %d events that they count as stored, want %d in one line", n, events)
	}
	if n := strings.Count(second.Log(), "publishing is paused"); n > 0 {
		t.Errorf("publishing was paused %d times", n)
	}
}

// An id that the stream has of another event stops the relay, and the event is not confirmed. It names both, and says what to do.
func TestIDUsedTwiceStopsTheRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.Duplicates = time.Hour }})
	relay := w.Start()
	fixture.InsertAtOnce(w, 1, 3)
	w.WaitCount(3)
	w.WaitConfirmed()
	w.Exec(`DELETE FROM outbox`)
	insertTopic(w, 3, "another")
	if code := relay.Exit(); code != 4 {
		t.Errorf("exit code is %d, want 4", code)
	}
	for _, want := range []string{"its id is used twice", "at sequence 3", "insert the event again with an id of its own", "--skip-event"} {
		if !strings.Contains(relay.Log(), want) {
			t.Errorf("the relay does not say %q:\n%s", want, relay.Log())
		}
	}
	w.ExpectIDs(fixture.EventIDs(1, 3))
}

// Only an ack of relay's own stream confirms an event. After any other answer relay tries again.
func TestWrongAnswersConfirmNothing(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	broker, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { broker.Close() })
	for name, c := range map[string]struct{ text, code, says string }{
		"duplicate in process": {`{"error":{"code":409,"err_code":10158,"description":"duplicate message id is in process"},"stream":"STREAM","seq":0}`, "refused", "10158"},
		"not JetStream":        {`hello`, "answer", "something answered"},
		"empty":                {``, "answer", "something answered"},
		"an empty object":      {`{}`, "answer", "something answered"},
		"no stream":            {`{"seq":2}`, "answer", "something answered"},
		"another stream":       {`{"stream":"ELSEWHERE","seq":2}`, "other_stream", "ELSEWHERE"},
		"another sequence":     {`{"stream":"STREAM","seq":77}`, "sequence", "predicted was 2"},
		"too large a number":   {`{"stream":"STREAM","seq":18446744073709551618}`, "answer", "something answered"},
		"no sequence":          {`{"stream":"STREAM"}`, "sequence", "predicted was 2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{NATSURL: broker.URL(), NATSAddr: broker.Addr(), Stream: harness.Window100ms})
			watch := w.Watch()
			defer watch.Stop()
			// The server leads what is for the stream to somebody else.
			account, elsewhere := broker.Server().GlobalAccount(), w.StreamName+"-elsewhere"
			if err := account.AddMapping(w.Subject("taken.x"), elsewhere); err != nil {
				t.Fatal(err)
			}
			defer account.RemoveMapping(w.Subject("taken.x"))
			halt := answers(t, w, elsewhere, strings.ReplaceAll(c.text, "STREAM", w.StreamName))
			relay := w.Start()
			fixture.Insert(w, 1, 1)
			w.WaitCount(1)
			w.WaitConfirmed()
			insertTopic(w, 2, "taken.x")
			watch.Limit(walLSN(w))
			fixture.Insert(w, 3, 4)
			waitPause(t, relay, c.says, attempt(3, c.says))
			expectCode(t, pauses(t, relay), c.code, c.says)
			expectWaits(t, relay, c.says)
			w.ExpectIDs(fixture.EventIDs(1, 1))
			watch.Limit(0)
			halt()
			account.RemoveMapping(w.Subject("taken.x"))
			w.ExpectIDs(fixture.EventIDs(1, 4))
			goesOn(t, w, relay)
			harness.Stopped(t, relay)
			oneHolder(t, watch)
		})
	}
}
