package delivery

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// NATS accepts each connection and closes it at once. The pauses between attempts still grow, and each attempt logs one
// line.
func TestPausesGrowWhenNATSClosesEachConnection(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, hello := range map[string]string{
		"at once":     "",
		"after hello": "INFO {\"server_id\":\"x\",\"version\":\"2.15.3\",\"headers\":true,\"max_payload\":1048576}\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
			watch := w.Watch()
			defer watch.Stop()
			relay := w.Start()
			fixture.Insert(w, 1, 1)
			w.WaitConfirmed()
			var connections atomic.Int32
			w.NATSProxy.SetTarget(closesAtOnce(t, hello, &connections))
			w.NATSProxy.Cut()
			fixture.Insert(w, 2, 3)
			watch.Limit(walLSN(w))
			waitPause(t, relay, "some tries", attempt(6, ""))
			all := pauses(t, relay)
			if n := int(connections.Load()); n < len(all)-1 || n > len(all)+1 {
				t.Errorf("%d connections, %d lines about a failed try", n, len(all))
			}
			expectPaced(t, all)
			watch.Limit(0)
			w.NATSProxy.SetTarget(sandbox.JetStream(t).Addr())
			w.ExpectIDs(fixture.EventIDs(1, 3))
			goesOn(t, w, relay)
			harness.Stopped(t, relay)
			oneHolder(t, watch)
		})
	}
}

// closesAtOnce starts a server that says hello to each connection, counts and closes it.
func closesAtOnce(t *testing.T, hello string, connections *atomic.Int32) (addr string) {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var accepts sync.WaitGroup
	accepts.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			connections.Add(1)
			_, _ = io.WriteString(conn, hello) // the client may be gone
			_ = conn.Close()
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		accepts.Wait()
	})
	return l.Addr().String()
}

// NATS is frozen for longer than the session timeout. Relay still answers PostgreSQL, even when events fill the buffers
// of the connection to NATS.
func TestNATSFrozenWithFullBuffers(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	for name, c := range map[string]struct{ events, bytes int }{"few": {10, 10}, "more than the buffers hold": {1500, 10_000}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, err := sandbox.StartNATSProcess(t.Context(), sandbox.NATSConfig{})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = server.Close() })
			w := harness.New(t, harness.Config{
				ProductionTimeouts: true, NATSURL: server.URL(), NATSAddr: server.Addr(), Stream: harness.Window100ms,
			})
			watch := w.Watch()
			defer watch.Stop()
			timeout := fixture.Unhurried(3 * time.Second)
			relay := w.Start("--session-timeout="+timeout.String(), "--ack-timeout=1s")
			fixture.InsertAtOnce(w, 1, 5000) // so that as many may be in flight at once
			w.WaitCount(5000)
			w.WaitConfirmed()
			if err := server.Process().Freeze(t.Context()); err != nil {
				t.Fatal(err)
			}
			frozen := time.Now()
			w.Exec(`INSERT INTO outbox (id, topic, payload) SELECT `+fixture.IDSQL+`, 'order.created', to_jsonb(repeat('x', $3::int))
				FROM generate_series($1::int, $2::int) i`, 5001, 5000+c.events, c.bytes)
			watch.Limit(walLSN(w))
			sandbox.WaitFor(t, harness.Limit, "more than twice the session timeout", func() (bool, error) {
				return time.Since(frozen) > 2*timeout+time.Second, nil
			})
			expectWaits(t, relay, "")
			watch.Limit(0)
			if err := server.Process().Thaw(); err != nil {
				t.Fatal(err)
			}
			w.ExpectIDs(fixture.EventIDs(1, 5000+c.events))
			goesOn(t, w, relay)
			harness.Stopped(t, relay)
			oneHolder(t, watch)
			for _, pid := range watch.Holders() {
				for _, line := range serverLog(t, fmt.Sprintf("[%d]", pid)) {
					if strings.Contains(line, "terminating walsender") {
						t.Error(line)
					}
				}
			}
		})
	}
}

// Only the leader cannot reach NATS. The leader gives the slot to a standby that can, and becomes a standby itself.
func TestLeaderWithoutNATSYieldsToStandby(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	other := harness.Proxy(t, sandbox.JetStream(t).Addr())
	a := w.Start("--yield-after=2s")
	harness.Leads(t, a)
	fixture.Insert(w, 1, 5)
	w.WaitCount(5)
	w.WaitConfirmed()
	b := w.Start("--yield-after=2s", "--nats-url=nats://"+other.Addr())
	b.WaitLog("standing by")
	refuse(t, w.NATSProxy, true)
	fixture.Insert(w, 6, 10)
	harness.Leads(t, b)
	w.ExpectIDs(fixture.EventIDs(1, 10))
	// The first five pauses last for more than 2 s together. A stall of the machine can only lower the count.
	if all := pauses(t, a); len(all) > 6 {
		t.Errorf("the leader yielded after %d attempts, want at most the 6 that fit into --yield-after", len(all))
	}
	w.WaitConfirmed()
	refuse(t, w.NATSProxy, false) // without a broker, it logs "could not publish" instead of "standing by"
	a.WaitLog("standing by")
	if n := strings.Count(a.Log(), `msg="session ended, a new one follows" code=session_ended reason="no broker`); n != 1 {
		t.Errorf("the leader says %d times that it yields", n)
	}
	harness.Stopped(t, b)
	fixture.Insert(w, 11, 15)
	w.ExpectIDs(fixture.EventIDs(1, 15)) // by the first one
	w.WaitConfirmed()
	harness.Stopped(t, a)
	if pids := watch.Holders(); len(pids) != 3 {
		t.Errorf("the slot was held by %v, want three walsenders: the first relay's, the second's, the first's", pids)
	}
}

// A relay without NATS gives up its slot, and no standby takes it. The relay takes the slot again once NATS is back.
func TestLoneRelayTakesItsSlotBack(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start("--yield-after=1s")
	harness.Leads(t, relay)
	refuse(t, w.NATSProxy, true)
	fixture.Insert(w, 1, 5)
	leavesSlot(t, relay, "connection refused")
	refuse(t, w.NATSProxy, false)
	w.ExpectIDs(fixture.EventIDs(1, 5))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if pids := watch.Holders(); len(pids) != 2 {
		t.Errorf("the slot was held by %v, want two walsenders of the one relay", pids)
	}
}
