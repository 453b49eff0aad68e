package delivery

import (
	"slices"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The stream does not take the subject of one event, and relay stops there. Once the stream takes the subject, the next
// run delivers the event.
func TestSubjectOutsideTheStreamStopsRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) {
		harness.Window100ms(c)
		c.Subjects = []string{c.Name + ".orders.>"}
	}})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	insertTopic(w, 1, "orders.a")
	w.ExpectIDs(fixture.EventIDs(1, 1))
	w.WaitConfirmed()
	insertTopic(w, 2, "billing.x")
	watch.Limit(walLSN(w))
	insertTopic(w, 3, "orders.b")
	harness.Exits(t, relay, 4, w.Subject("billing.x"), "stream "+w.StreamName+" takes "+w.Subject("orders.>")+" only")
	w.ExpectIDs(fixture.EventIDs(1, 1))
	watch.Limit(0)
	harness.Reconfigure(t, w, func(c *jetstream.StreamConfig) { c.Subjects = append(c.Subjects, w.Subject("billing.>")) })
	relay = w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// A full stream refuses new messages. Relay waits until there is space, and then delivers everything in order.
func TestRelayWaitsWhileStreamIsFull(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		limit func(*jetstream.StreamConfig)
		says  string
		raise func(*testing.T, *harness.World)
	}{
		"messages": {
			limit: func(c *jetstream.StreamConfig) { c.MaxMsgs = 20 },
			says:  "maximum messages exceeded",
			raise: func(t *testing.T, w *harness.World) {
				t.Helper()
				harness.Reconfigure(t, w, func(c *jetstream.StreamConfig) { c.MaxMsgs = -1 })
			},
		},
		"bytes": {
			limit: func(c *jetstream.StreamConfig) { c.MaxBytes = 8 << 10 },
			says:  "maximum bytes exceeded",
			raise: func(t *testing.T, w *harness.World) {
				t.Helper()
				harness.Reconfigure(t, w, func(c *jetstream.StreamConfig) { c.MaxBytes = 1 << 20 })
			},
		},
		"purged": {
			limit: func(c *jetstream.StreamConfig) { c.MaxMsgs = 60 },
			says:  "maximum messages exceeded",
			raise: func(t *testing.T, w *harness.World) {
				t.Helper()
				if err := w.Stream().Purge(t.Context()); err != nil {
					t.Fatal(err)
				}
			},
		},
		"messages of a subject": {
			limit: func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject, c.DiscardNewPerSubject = 20, true },
			says:  "maximum messages per subject exceeded",
			raise: func(t *testing.T, w *harness.World) {
				t.Helper()
				harness.Reconfigure(t, w, func(c *jetstream.StreamConfig) { c.MaxMsgsPerSubject = -1; c.DiscardNewPerSubject = false })
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: func(s *jetstream.StreamConfig) {
				harness.Window100ms(s)
				c.limit(s)
			}})
			watch := w.Watch()
			defer watch.StopWith(nil) // of a test that fails early
			relay := w.Start()
			harness.Leads(t, relay)
			fixture.InsertAtOnce(w, 1, 100)
			watch.Limit(walLSN(w))
			insertTopic(w, 101, "order.paid")
			waitPause(t, relay, c.says, attempt(4, c.says))
			expectCode(t, pauses(t, relay), "refused", c.says)
			expectWaits(t, relay, c.says)
			before := w.Messages()
			if n := len(before); n == 0 || n >= 100 {
				t.Errorf("%d messages are in the full stream", n)
			}
			watch.Limit(0)
			c.raise(t, w)
			left := len(before) // not counted now: the relay may have continued already
			if name == "purged" {
				left = 0
			}
			w.WaitCount(left + 101 - len(before))
			goesOn(t, w, relay)
			harness.Stopped(t, relay)
			all := slices.Concat(before[:len(before)-left], w.Messages())
			watch.StopWith(all)
			fixture.ExpectMessages(t, fixture.EventIDs(1, 101), all)
			oneHolder(t, watch)
		})
	}
}
