package delivery

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A standby takes over after an orderly stop, after a kill -9, and after the leader's machine has vanished. The
// deadlines of test/sim check how soon, and the part pauses of test/bench measures it.
func TestTakeover(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	timeout := fixture.Unhurried(2 * time.Second)
	w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	flag := "--session-timeout=" + timeout.String()
	elsewhere := []string{flag, "--database-url=" + w.Database, "--nats-url=" + sandbox.JetStream(t).URL()} // past the proxies
	halt := pace(t, w, 1)
	leader := w.Start(elsewhere...)
	harness.Leads(t, leader)
	for _, c := range []struct {
		name string
		end  func(leader *harness.Relay)
		next []string
	}{
		{"SIGTERM", func(l *harness.Relay) { harness.Stopped(t, l) }, elsewhere},
		{"kill -9", func(l *harness.Relay) { l.Crash() }, []string{flag}},
		{"machine vanished", func(*harness.Relay) { w.PGProxy.Freeze(); w.NATSProxy.Freeze() }, elsewhere},
	} {
		standby := w.Start(c.next...)
		standby.WaitLog("standing by")
		w.WaitCount(w.Count() + 50)
		from := w.Count()
		began := time.Now()
		c.end(leader)
		harness.Leads(t, standby)
		took := time.Since(began)
		w.WaitCount(w.Count() + 50)
		waited := fixture.LongestWait(t, w, from)
		t.Logf("%s: the standby led after %s, the event that waited longest was stored after %s", c.name,
			took.Round(time.Millisecond), waited.Round(time.Millisecond))
		if c.name != "machine vanished" {
			leader = standby
			continue
		}
		w.PGProxy.Thaw() // the machine is back: its relay has lost the slot, and waits
		w.NATSProxy.Thaw()
		leader.WaitLog("standing by: the slot is held")
		w.WaitCount(w.Count() + 50)
		last := halt()
		w.ExpectIDs(fixture.EventIDs(1, last))
		w.WaitConfirmed()
		harness.Stopped(t, leader)
		harness.Stopped(t, standby)
	}
	if pids := watch.Holders(); len(pids) != 4 {
		t.Errorf("the slot was held by %v, want four walsenders, one after the other", pids)
	}
}

// A standby is calm and healthy: one line when it begins to wait, next to no processor time, no errors in PostgreSQL's log. It can
// be stopped at any time.
func TestStandbyIsCalm(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const period = 5 * time.Second
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	leader := w.Start("--drain-timeout=1h") // no stop may wait for that
	harness.Leads(t, leader)
	standby := w.Start("--listen=127.0.0.1:0", "--drain-timeout=1h")
	standby.WaitLog("standing by")
	ask := harness.Asks(t, standby.Log)
	before, said := cpuOf(t, standby), harness.Lines(standby.Log())
	fixture.Insert(w, 1, 10)
	sandbox.LetPass(t, period)
	used := cpuOf(t, standby) - before
	t.Logf("%s of processor time in %s, log:\n%s", used, period, standby.Log())
	if used > period/20 {
		t.Errorf("%s of processor time in %s", used, period)
	}
	if n := harness.Lines(standby.Log()) - said; n > 0 {
		t.Errorf("%d more lines", n)
	}
	for _, path := range []string{"/livez", "/readyz"} {
		if code, text := ask(path); code != http.StatusOK {
			t.Errorf("%s: %d %s", path, code, text)
		}
	}
	if n := harness.Lines(standby.Log(), "standing by"); n != 1 {
		t.Errorf("it says %d times that it stands by", n)
	}
	database := w.Database[strings.LastIndex(w.Database, "/")+1 : strings.Index(w.Database, "?")]
	for _, line := range serverLog(t, "@"+database+" relay") {
		// A starting relay abandons its optional first queries if the server is slow.
		abandoned := strings.Contains(line, "due to user request") || strings.Contains(line, "connection to client lost")
		if !abandoned && (strings.Contains(line, "ERROR") || strings.Contains(line, "FATAL")) {
			t.Errorf("PostgreSQL's log: %s", line)
		}
	}
	w.ExpectIDs(fixture.EventIDs(1, 10))
	harness.Stopped(t, standby)
	harness.Stopped(t, leader)
}
