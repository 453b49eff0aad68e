package delivery

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// shutdown is a moment at which PostgreSQL is told to stop.
type shutdown struct {
	name   string
	mode   sandbox.StopMode
	delay  time.Duration // of the network between relay and PostgreSQL
	flags  []string
	frozen bool // the broker, while three events wait
}

// PostgreSQL can shut down in every mode while relay is connected, and relay continues after the restart. A shutdown
// waits until relay has confirmed everything that was sent.
func TestPostgresStopsWhileRelayIsCaughtUp(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	shutdowns(t, []shutdown{
		{name: "fast", mode: sandbox.Fast},
		{name: "smart", mode: sandbox.Smart},
		{name: "immediate", mode: sandbox.Immediate},
		{name: "fast, 10 ms away", mode: sandbox.Fast, delay: 10 * time.Millisecond},
		{name: "fast, confirm delay", mode: sandbox.Fast, flags: []string{"--confirm-delay=1h"}},
	})
}

// PostgreSQL can shut down while relay holds events that NATS has not acked. Relay does not confirm these events.
func TestPostgresStopsWhileEventsAreUnacked(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	full := []string{"--window=2"} // nothing is read, so the server's questions are not seen
	shutdowns(t, []shutdown{
		{name: "fast", mode: sandbox.Fast, frozen: true},
		{name: "smart", mode: sandbox.Smart, frozen: true},
		{name: "fast, 10 ms away", mode: sandbox.Fast, delay: 10 * time.Millisecond, frozen: true},
		{name: "fast, window full", mode: sandbox.Fast, flags: full, frozen: true},
	})
}

// shutdowns goes through the cases on one server, one after the other.
func shutdowns(t *testing.T, cases []shutdown) {
	t.Helper()
	pg := harness.OwnPostgres(t, nil)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Postgres: pg, Stream: harness.Window100ms})
	noise := fixture.Neighbours(w)
	last := 0
	for _, c := range sandbox.Scale(cases[:2], cases) {
		w.PGProxy.Delay(c.delay)
		// A leader that yields would end its session for another reason than the shutdown.
		relay := w.Start(append([]string{"--ack-timeout=1s", "--yield-after=0"}, c.flags...)...)
		harness.Leads(t, relay)
		last++
		fixture.Insert(w, last, last)
		w.WaitCount(last)
		stored := last
		var limit pglogrepl.LSN
		if c.frozen {
			w.NATSProxy.Freeze()
			fixture.Insert(w, last+1, last+1)
			limit = walLSN(w)
			fixture.Insert(w, last+2, last+3)
			last += 3
			sent(t, w)
		} else {
			noise()
		}
		_ = w.Conn.Close(context.Background()) // a smart shutdown waits for it
		took := harness.StopPostgres(t, pg, c.mode)
		t.Logf("%s: PostgreSQL stopped after %s", c.name, took.Round(time.Millisecond))
		relay.WaitLog("PostgreSQL cannot be used, trying again")
		harness.StartPostgres(t, pg, w)
		if now := w.ConfirmedLSN(); limit != 0 && now >= limit {
			t.Errorf("%s: %s is confirmed, the events from %s on are not stored", c.name, now, limit)
		}
		if n := w.Count(); n != stored {
			t.Errorf("%s: %d messages, want %d", c.name, n, stored)
		}
		w.NATSProxy.Thaw()
		last++
		fixture.Insert(w, last, last)
		w.ExpectIDs(fixture.EventIDs(1, last))
		harness.Stopped(t, relay)
	}
}

// sent waits until PostgreSQL has sent all that is written now to the relay that holds the slot, or as much as it takes.
func sent(t *testing.T, w *harness.World) {
	t.Helper()
	end, before := walLSN(w), pglogrepl.LSN(0)
	still := 0
	sandbox.WaitFor(t, harness.Limit, "PostgreSQL has sent the events", func() (bool, error) {
		now := w.LSN(`SELECT coalesce(max(sent_lsn), '0/0') FROM pg_stat_replication r JOIN pg_replication_slots s ON s.active_pid = r.pid
			WHERE slot_name = $1`, w.Slot)
		if still++; now != before {
			before, still = now, 0
		}
		return now >= end || now > 0 && still > 50, nil
	})
}
