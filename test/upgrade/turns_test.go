package upgrade

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Relays of two versions lead in turns, under load. Every event is stored once and in order, and the stream does not tell
// which of them has sent it.
func upgradeAndBack(t *testing.T, w *harness.World, old string) {
	w.Exec(`ALTER TABLE outbox ALTER aggregate_id SET DEFAULT 'order-1', ALTER sequence SET DEFAULT 1,
		ALTER headers SET DEFAULT '{"traceparent": "00-01-02-03"}'`)
	watch := w.Watch()
	defer watch.Stop()
	start := func(turn int) *harness.Relay {
		return w.StartProgram([]string{old, ""}[turn%2], "run", "--log-level=debug", "--listen=")
	}
	leader := start(0)
	harness.Leads(t, leader)
	last, writer := 0, harness.Connect(t, w)
	halt := fixture.Repeat(20*time.Millisecond, func() {
		next := last + 1 + last%10 // transactions of up to 10 events
		if _, err := writer.Exec(t.Context(), fixture.InsertAtOnceSQL, last+1, next); err != nil {
			t.Error(err)
		}
		last = next
	})
	defer halt()
	crashed := func(_ *testing.T, r *harness.Relay) { r.Crash() }
	for turn, end := range []func(*testing.T, *harness.Relay){crashed, crashed, harness.Stopped, harness.Stopped, crashed, crashed} {
		standby := start(turn + 1)
		standby.WaitLog("standing by")
		w.WaitCount(w.Count() + 100)
		from, began := w.Count(), time.Now()
		end(t, leader)
		harness.Leads(t, standby)
		took := time.Since(began)
		w.WaitCount(from + 100)
		t.Logf("turn %d: the standby led after %s, the event that waited longest was stored after %s", turn+1,
			took.Round(time.Millisecond), fixture.LongestWait(t, w, from).Round(time.Millisecond))
		leader = standby
	}
	halt()
	w.MustDo("verify")
	harness.Stopped(t, leader)
	messages := w.Messages()
	fixture.ExpectMessages(t, fixture.EventIDs(1, last), messages)
	numbers := regexp.MustCompile(`[0-9A-Fa-f.]+`)
	for _, m := range messages {
		for name, first := range messages[0].Header { // of the old version
			want, got := numbers.ReplaceAllString(fmt.Sprint(first), "0"), numbers.ReplaceAllString(fmt.Sprint(m.Header[name]), "0")
			if got != want {
				t.Fatalf("message %d has the header %s: %s, the first one %s", m.Sequence, name, m.Header[name], first)
			}
		}
	}
}
