package delivery

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// What a stream forgets by its own limits, or because somebody purges it, is no loss by the broker: also if the broker dies then.
func TestForgottenByDesign(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	purge := func(t *testing.T, w *harness.World) {
		t.Helper()
		if err := w.Stream().Purge(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	none := func(*testing.T, *harness.World) {}
	for name, c := range map[string]struct {
		limit  func(*jetstream.StreamConfig)
		forget func(*testing.T, *harness.World)
		left   int
	}{
		"max_age":   {func(s *jetstream.StreamConfig) { s.MaxAge = time.Second }, none, 0},
		"max_msgs":  {func(s *jetstream.StreamConfig) { s.MaxMsgs, s.Discard = 1, jetstream.DiscardOld }, none, 1},
		"max_bytes": {func(s *jetstream.StreamConfig) { s.MaxBytes, s.Discard = 600, jetstream.DiscardOld }, none, 1},
		"purge":     {func(*jetstream.StreamConfig) {}, purge, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{StoreDir: t.TempDir()})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = server.Close() })
			w := harness.New(t, harness.Config{NATSURL: server.URL(), NATSAddr: server.Addr(), Stream: func(s *jetstream.StreamConfig) {
				harness.Window100ms(s)
				c.limit(s)
			}})
			relay := w.Start(fixture.NoAudit) // it reports purged events
			fixture.Insert(w, 1, 10)
			w.WaitConfirmed()
			c.forget(t, w)
			waitLeft(t, w, c.left)
			if err := server.Kill(); err != nil {
				t.Fatal(err)
			}
			if err := server.Start(t.Context()); err != nil {
				t.Fatal(err)
			}
			w.Stream()
			fixture.Insert(w, 11, 11)
			w.WaitConfirmed()
			harness.Stopped(t, relay)
			if strings.Contains(relay.Log(), "level=ERROR") || strings.Contains(relay.Log(), "the broker lost") {
				t.Errorf("an error is logged:\n%s", relay.Log())
			}
		})
	}
}

// The broker comes back with an older state, and what it lacks had expired: nothing is lost.
func TestBrokerForgetsWhatHadExpired(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	f := harness.StartRestorableNATS(t)
	w := f.World
	harness.Reconfigure(t, w, func(c *jetstream.StreamConfig) { c.MaxAge = time.Second })
	relay := w.Start(fixture.NoAudit) // it reports receipts beyond the stream's end
	fixture.Insert(w, 1, 10)
	w.WaitConfirmed()
	f.Keep()
	fixture.Insert(w, 11, 20)
	w.WaitConfirmed()
	waitLeft(t, w, 0)
	f.Forget()
	fixture.Insert(w, 21, 21)
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if log := relay.Log(); strings.Contains(log, "level=ERROR") || !strings.Contains(log, `level=INFO msg="the stream ends earlier than before: the missing messages had expired"`) {
		t.Errorf("the log does not say that the messages had expired, or speaks of an error:\n%s", log)
	}
}

// The broker loses a former leader's messages before the new leader has published anything.
func TestNewLeaderTellsLossFromExpiry(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		maxAge time.Duration
		left   int
		logged string
	}{
		"fresh":   {7 * 24 * time.Hour, 10, "the broker lost events that it had acked"},
		"expired": {time.Second, 0, "the missing messages had expired"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := harness.StartRestorableNATS(t)
			w := f.World
			harness.Reconfigure(t, w, func(s *jetstream.StreamConfig) { s.MaxAge = c.maxAge })
			former := w.Start(fixture.NoAudit)
			fixture.Insert(w, 1, 5)
			w.WaitConfirmed()
			f.Keep()
			fixture.Insert(w, 6, 10)
			w.WaitConfirmed()
			harness.Stopped(t, former)
			waitLeft(t, w, c.left)

			leader := w.Start(fixture.NoAudit, "--log-level=debug")
			leader.WaitLog("epoch begins")
			f.Forget()
			leader.WaitLog("but sequence 10 was acked")
			if !strings.Contains(leader.Log(), c.logged) {
				t.Errorf("the log does not say %q:\n%s", c.logged, leader.Log())
			}
		})
	}
}

// waitLeft waits until the stream has so many messages left.
func waitLeft(t *testing.T, w *harness.World, n int) {
	t.Helper()
	sandbox.WaitFor(t, harness.Limit, "messages are removed", func() (bool, error) {
		info, err := w.Stream().Info(t.Context())
		return err == nil && info.State.Msgs == uint64(n), err //nolint:gosec // not negative
	})
}
