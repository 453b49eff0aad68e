package delivery

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// makeStream makes the world's stream once more.
func makeStream(t *testing.T, w *harness.World) {
	t.Helper()
	cfg := jetstream.StreamConfig{Name: w.StreamName, Subjects: []string{w.Subjects()}, Discard: jetstream.DiscardNew}
	harness.Window100ms(&cfg)
	if _, err := w.JS.CreateStream(t.Context(), cfg); err != nil {
		t.Fatal(err)
	}
}

// deleteStream deletes the world's stream.
func deleteStream(t *testing.T, w *harness.World) {
	t.Helper()
	if err := w.JS.DeleteStream(t.Context(), w.StreamName); err != nil {
		t.Fatal(err)
	}
}

// The stream does not exist when relay starts. Relay does not create the stream: it waits until somebody else does.
func TestRelayWaitsForMissingStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	deleteStream(t, w)
	watch := w.Watch()
	defer watch.Stop()
	fixture.Insert(w, 1, 3)
	watch.Limit(w.ConfirmedLSN() + 1)
	relay := w.Start()
	leavesSlot(t, relay, "stream not found")
	expectReason(t, w, "broken", "stream_missing")
	watch.Limit(0)
	makeStream(t, w)
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}

// The stream is deleted while relay runs, and created again empty. Relay logs which sequences are gone, and publishes
// what was not confirmed.
func TestStreamDeletedAndCreatedAgain(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		damage       func(*testing.T, *harness.World)
		says, reason string
	}{
		"deleted": {deleteStream, "stream not found", "stream_missing"},
		"sealed": {func(t *testing.T, w *harness.World) {
			t.Helper()
			harness.Reconfigure(t, w, func(c *jetstream.StreamConfig) { c.Sealed = true })
		}, "is sealed", "stream_sealed"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{Stream: harness.Window100ms})
			watch := w.Watch()
			defer watch.StopWith(nil) // of a test that fails early
			relay := w.Start()
			fixture.Insert(w, 1, 5)
			w.WaitCount(5)
			w.WaitConfirmed()
			before := w.Messages()
			c.damage(t, w)
			fixture.Insert(w, 6, 10)
			watch.Limit(walLSN(w))
			waitPause(t, relay, c.says, attempt(4, c.says))
			expectReason(t, w, "broken", c.reason)
			expectWaits(t, relay, c.says)
			if name == "sealed" {
				deleteStream(t, w)
			}
			watch.Limit(0)
			makeStream(t, w)
			w.ExpectIDs(fixture.EventIDs(6, 10))
			w.WaitConfirmed()
			fixture.Insert(w, 11, 11)
			w.ExpectIDs(fixture.EventIDs(6, 11))
			w.WaitConfirmed()
			if n := strings.Count(relay.Log(), `level=WARN msg="the stream was deleted and recreated`); n != 1 || strings.Contains(relay.Log(), "the broker lost") {
				t.Errorf("the log says %d times that the stream is another one", n)
			}
			if !strings.Contains(relay.Log(), "first_sequence=1 last_sequence=5") {
				t.Error("the log does not name the sequences that are gone")
			}
			harness.Stopped(t, relay)
			watch.StopWith(w.Messages())
			fixture.ExpectMessages(t, fixture.EventIDs(1, 5), before)
		})
	}
}
