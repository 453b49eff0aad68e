package delivery

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// natsProcess starts a NATS server in a process of its own for one test, and a world on it.
func natsProcess(t *testing.T, cfg sandbox.NATSConfig) (*sandbox.NATSProcess, *harness.World) {
	t.Helper()
	server, err := sandbox.StartNATSProcess(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return server, harness.New(t, harness.Config{
		ProductionTimeouts: true, NATSURL: server.URL(), NATSAddr: server.Addr(), Stream: harness.Window100ms,
	})
}

// NATS is frozen for longer than the session timeout. Relay keeps its session with PostgreSQL.
func TestNATSFrozenForLongerThanTheSessionTimeout(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	timeout := fixture.Unhurried(2 * time.Second)
	server, w := natsProcess(t, sandbox.NATSConfig{})
	watch := w.Watch()
	defer watch.Stop()
	halt := pace(t, w, 1)
	relay := w.Start("--session-timeout="+timeout.String(), "--ack-timeout=1s")
	harness.Leads(t, relay)
	w.WaitCount(50)
	if err := server.Process().Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
	sandbox.AnyMoment(t, 2*timeout, 3*timeout)
	waitPause(t, relay, "no answer", func(p pause) bool { return p.code == "timeout" || p.code == "connection" })
	expectWaits(t, relay, "")
	if err := server.Process().Thaw(); err != nil {
		t.Fatal(err)
	}
	last := halt()
	w.ExpectIDs(fixture.EventIDs(1, last))
	goesOn(t, w, relay)
	harness.Stopped(t, relay)
	oneHolder(t, watch)
	for _, line := range serverLog(t, "terminating walsender") {
		if strings.Contains(line, w.Slot) || strings.Contains(line, databaseName(w)) {
			t.Error(line)
		}
	}
}

// NATS is down when relay starts, and down again later. Relay tries again after growing pauses, and then delivers
// everything.
func TestNATSDownAtStartAndLater(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	server, w := ownNATS(t, sandbox.NATSConfig{}, harness.Window100ms)
	watch := w.Watch()
	defer watch.Stop()
	server.Stop()
	fixture.Insert(w, 1, 3)
	relay := w.Start()
	leavesSlot(t, relay, "connect to NATS at nats://"+w.NATSProxy.Addr())
	expectReason(t, w, "broken", "nats_unreachable")
	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()

	server.Stop()
	fixture.Insert(w, 4, 13)
	waitPause(t, relay, "of the longest kind", func(p pause) bool { return p.attempt >= 7 })
	expectWaits(t, relay, "connect to NATS at ")
	fixture.Insert(w, 14, 14)
	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.ExpectIDs(fixture.EventIDs(1, 14))
	expectPaced(t, pauses(t, relay))
	goesOn(t, w, relay)
	if n := strings.Count(relay.Log(), "level=WARN"); n > len(pauses(t, relay))+2 { // and what it says of the stream
		t.Errorf("%d warnings for %d tries", n, len(pauses(t, relay)))
	}
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}
