package delivery

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// doorman accepts connections and closes them at once.
type doorman struct {
	listener net.Listener
	done     sync.WaitGroup

	mu    sync.Mutex
	times []time.Time // of the connections
}

func startDoorman(t *testing.T) *doorman {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	d := &doorman{listener: l}
	d.done.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			d.mu.Lock()
			d.times = append(d.times, time.Now())
			d.mu.Unlock()
			_ = conn.Close()
		}
	})
	t.Cleanup(func() { _ = l.Close(); d.done.Wait() })
	return d
}

func (d *doorman) visits() []time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.times)
}

// PostgreSQL closes each connection at once. The pauses between relay's attempts grow. The pump's TestPausesOfAStandby
// checks their limit.
func TestPausesGrowWhenPostgresClosesEachConnection(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const tries = 8 // 0.1 s, 0.2 s, ... 0.8 s, 1 s: the cap is reached
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	d := startDoorman(t)
	relay := w.Start("--database-url=postgres://someone:secret@"+d.listener.Addr().String()+"/shop?sslmode=disable", "--log-level=info")
	sandbox.WaitFor(t, harness.Limit, "the relay has tried often enough", func() (bool, error) { return len(d.visits()) > tries, nil })
	visits := d.visits()[1:] // the first asks for the stored set-up
	for i, want := range []time.Duration{100, 200, 400, 800, 1000, 1000, 1000} {
		want *= time.Millisecond
		if gap := visits[i+1].Sub(visits[i]); gap < want*3/4 {
			t.Errorf("gap %d is only %s, want about %s", i+1, gap, want)
		}
	}
	if n := harness.Lines(relay.Log()); n > 2*tries {
		t.Errorf("%d lines for %d tries:\n%s", n, tries, relay.Log())
	}
	if used := cpuOf(t, relay); used > time.Second { // its start is most of it
		t.Errorf("%s of processor time", used)
	}
	t.Logf("%d lines for %d tries, %s of processor time in %s", harness.Lines(relay.Log()), tries, cpuOf(t, relay),
		visits[tries-1].Sub(visits[0]).Round(time.Millisecond))
	harness.Stopped(t, relay)
}

// A session that ends before it has delivered anything counts as a failed attempt, so the pauses between such sessions
// grow.
func TestPausesGrowWhenSessionsEndAtOnce(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	relay := w.Start()
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed()
	var mu sync.Mutex
	var ends []time.Time
	w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
		if m.ToServer || m.Copy != 'w' {
			return sandbox.Forward
		}
		mu.Lock()
		defer mu.Unlock()
		ends = append(ends, time.Now())
		return sandbox.CutConnection
	})
	fixture.Insert(w, 2, 3)
	sandbox.WaitFor(t, harness.Limit, "a pause of a second between two sessions", func() (bool, error) {
		mu.Lock()
		defer mu.Unlock()
		n := len(ends)
		if n > 9 {
			t.Fatalf("sessions ended at %v", ends)
		}
		return n >= 6 && ends[n-1].Sub(ends[n-2]) >= time.Second, nil
	})
	w.PGProxy.OnPg(nil)
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// PostgreSQL is down when relay starts, and down again later. Relay waits, and then delivers everything. A wrong
// password ends relay at once.
func TestPostgresDownAtStartAndLater(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pg := harness.OwnPostgres(t, nil)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Postgres: pg, Stream: harness.Window100ms})
	relay := w.Start("--database-url=" + strings.Replace(w.Database, pg.Password(), "not-the-password", 1))
	harness.Exits(t, relay, 1, "check user and password")
	if strings.Contains(relay.Log(), "not-the-password") {
		t.Error("it shows the password")
	}
	fixture.Insert(w, 1, 3)
	_ = w.Conn.Close(context.Background())
	harness.StopPostgres(t, pg, sandbox.Fast)

	// Straight to the server, where nothing listens: a proxy would accept.
	relay = w.Start("--database-url="+w.Database, "--log-level=info")
	relay.WaitLog("PostgreSQL cannot be used, trying again")
	harness.Says(t, "the relay", relay.Log(), "connection refused", "check host, port and network")
	standby := w.Start("--database-url=" + w.Database)
	standby.WaitLog("PostgreSQL cannot be used, trying again")
	harness.Stopped(t, standby) // a stop needs no server
	harness.StartPostgres(t, pg, w)
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()

	before, used := harness.Lines(relay.Log()), cpuOf(t, relay)
	_ = w.Conn.Close(context.Background())
	harness.StopPostgres(t, pg, sandbox.Immediate)
	sandbox.LetPass(t, 8*time.Second)
	tries := harness.Lines(relay.Log(), "trying again")
	t.Logf("%d lines and %s of processor time in 8 s", harness.Lines(relay.Log())-before, cpuOf(t, relay)-used)
	if n := harness.Lines(relay.Log()) - before; n > 12 || cpuOf(t, relay)-used > 400*time.Millisecond {
		t.Errorf("%d lines and %s of processor time in 8 s, %d tries", n, cpuOf(t, relay)-used, tries)
	}
	harness.StartPostgres(t, pg, w)
	fixture.Insert(w, 4, 6)
	w.ExpectIDs(fixture.EventIDs(1, 6))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// A relay that cannot reach PostgreSQL stops without waiting for the drain timeout, and the next relay delivers the
// remaining events.
func TestStopWhilePostgresIsFrozen(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	relay := w.Start("--session-timeout="+fixture.Unhurried(3*time.Second).String(), "--drain-timeout=1h")
	fixture.Insert(w, 1, 3)
	w.WaitCount(3)
	w.WaitConfirmed()
	w.PGProxy.Freeze()
	fixture.Insert(w, 4, 6)
	if err := relay.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	harness.Exits(t, relay, 0)
	w.PGProxy.Thaw()
	relay = w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 6))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}
