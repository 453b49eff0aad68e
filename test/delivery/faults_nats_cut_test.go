package delivery

import (
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The connection to NATS breaks several times inside one large transaction. Relay stores each event of that transaction
// once and in order.
func TestCutsInsideLargeTransaction(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const every = 1500
	events, cuts := 20_000, 5
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	n, cut := 0, 0
	w.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action { // one message at a time
		counts := m.Op == "HPUB" // a message is lost, then an answer, by turns
		if cut%2 == 1 {
			counts = acknowledges(m)
		}
		if !counts || cut == cuts {
			return sandbox.Forward
		}
		if n++; n < every {
			return sandbox.Forward
		}
		n = 0
		cut++
		return sandbox.CutConnection
	})
	relay := w.Start("--window=1024")
	harness.Leads(t, relay)
	fixture.InsertAtOnce(w, 1, events)
	w.ExpectIDs(fixture.EventIDs(1, events))
	goesOn(t, w, relay)
	w.NATSProxy.OnNATS(nil)
	if cut != cuts {
		t.Errorf("the connection was cut %d times", cut)
	}
	for _, p := range pauses(t, relay) {
		if p.code != "connection" && !fenced(p) {
			t.Errorf("code %q: %s", p.code, p.reason)
		}
	}
	fixture.Insert(w, events+1, events+10) // the window is free again
	w.ExpectIDs(fixture.EventIDs(1, events+10))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}

// The NATS server runs without JetStream, when relay starts and again later. Relay waits until JetStream is enabled.
func TestRelayWaitsForJetStream(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	on := true
	broker, w := ownNATS(t, sandbox.NATSConfig{
		NoJetStream: true, StoreDir: t.TempDir(), Configure: func(o *server.Options) { o.JetStream = on },
	}, harness.Window100ms)
	again := func(with bool) {
		broker.Stop()
		on = with
		if err := broker.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		if with {
			w.Stream() // waits until the broker answers the test, too
		}
	}
	watch := w.Watch()
	defer watch.Stop()
	again(false)
	fixture.Insert(w, 1, 3)
	watch.Limit(w.ConfirmedLSN() + 1)
	relay := w.Start()
	leavesSlot(t, relay, "JetStream is not enabled here")
	expectReason(t, w, "broken", "jetstream_off")
	watch.Limit(0)
	again(true)
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()

	again(false)
	fixture.Insert(w, 4, 6)
	n := len(pauses(t, relay))
	sandbox.WaitFor(t, harness.Limit, "tries", func() (bool, error) { return len(pauses(t, relay)) >= n+3, nil })
	again(true)
	w.ExpectIDs(fixture.EventIDs(1, 6))
	expectPaced(t, pauses(t, relay))
	goesOn(t, w, relay)
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}

// The account or the server has reached its storage limit. Relay waits, and continues once the limit is raised.
func TestRelayWaitsForStorage(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const little, much = 256 << 10, 64 << 20
	t.Run("account", func(t *testing.T) {
		t.Parallel()
		broker, w := ownNATS(t, sandbox.NATSConfig{}, harness.Window100ms)
		limit := func(bytes int64) {
			account, err := broker.Server().LookupAccount(server.DEFAULT_GLOBAL_ACCOUNT)
			if err != nil {
				t.Fatal(err)
			}
			err = account.UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": {
				MaxMemory: 1 << 20, MaxStore: bytes, MaxStreams: -1, MaxConsumers: -1, MaxAckPending: -1,
				MemoryMaxStreamBytes: -1, StoreMaxStreamBytes: -1,
			}})
			if err != nil {
				t.Fatal(err)
			}
		}
		limit(little)
		outOfSpace(t, w, func() { limit(much) })
	})
	t.Run("server", func(t *testing.T) {
		t.Parallel()
		var options *server.Options
		broker, w := ownNATS(t, sandbox.NATSConfig{Configure: func(o *server.Options) {
			o.JetStreamMaxStore = little
			options = o.Clone()
		}}, harness.Window100ms)
		outOfSpace(t, w, func() {
			options.JetStreamMaxStore = much
			if err := broker.Server().ReloadOptions(options); err != nil {
				t.Fatal(err)
			}
		})
	})
}

// outOfSpace fills a broker until it refuses, then has it raise its limit.
func outOfSpace(t *testing.T, w *harness.World, raise func()) {
	t.Helper()
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	harness.Leads(t, relay)
	fixture.InsertAtOnce(w, 1, 3000)
	watch.Limit(walLSN(w))
	fixture.Insert(w, 3001, 3003)
	waitPause(t, relay, "no space", func(p pause) bool { return p.attempt >= 3 && p.code == "refused" })
	expectWaits(t, relay, "")
	if n := w.Count(); n == 0 || n >= 3000 {
		t.Errorf("%d messages fit", n)
	}
	watch.Limit(0)
	raise()
	w.ExpectIDs(fixture.EventIDs(1, 3003))
	goesOn(t, w, relay)
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}
