package test

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// One relay with both hosts in its URL, the standby first, from the set-up to a cut-over that leaves the old primary running.
func TestTwoHosts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := startFailoverPair(t)
	w := p.world(t)
	both := "--database-url=" + strings.Replace(w.Database, p.primary.Addr(), p.standby.Addr()+","+p.primary.Addr(), 1)
	standby := p.connect(t, w.Database)
	w.MustDo("slot", "create", "--failover", both)
	says(t, "doctor", w.MustDo("doctor", "--json"), "copies are not checked", "ignore_slots")
	says(t, "doctor", w.MustDo("doctor", "--json", both), p.standby.Addr()+" has no copy")
	for _, command := range [][]string{{"verify"}, {"repair", "--yes"}} {
		_, out, errs := w.Do(append(command, "--database-url="+p.on(w.Database))...)
		says(t, command[0]+" on the standby", out+errs, "connect to the primary")
	}

	setPostgres(t, p.primary, "synchronized_standby_slots", standbySlot)
	relay := w.Start(both, sessionTimeout(10*time.Minute))
	insert(w, 1, 10)
	w.WaitCount(10)
	p.waitSynced(t, w, standby)
	says(t, "doctor", w.MustDo("doctor", "--json", both), p.standby.Addr()+" has a synchronized copy")

	stopPostgres(t, p.standby, sandbox.Fast)
	insert(w, 11, 20)
	began := time.Now()
	relay.WaitLog("synchronized_standby_slots names " + standbySlot)
	t.Logf("the standby was named after %s", time.Since(began))
	if code, out, _ := w.Do("status", "--json", both); code != 3 || !strings.Contains(out, "names "+standbySlot) || w.Count() != 10 {
		t.Errorf("with %d of 20 events stored, status exits with %d:\n%s", w.Count(), code, out)
	}
	if err := p.standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.WaitCount(20)

	setPostgres(t, p.primary, "default_transaction_read_only", "on")
	defer func() { setPostgres(t, p.primary, "default_transaction_read_only", "off") }()
	p.promote(t, w, p.connect(t, w.Database))
	began = time.Now()
	insert(w, 21, 30)
	w.ExpectIDs(eventIDs(1, 30))
	t.Logf("the new primary's events were stored after %s", time.Since(began))
	stopped(t, relay)
	sandbox.WaitFor(t, harness.Limit, "doctor names the old primary's slot", func() (bool, error) {
		_, out, _ := w.Do("doctor", "--json", both)
		return strings.Contains(out, p.primary.Addr()+" has a stale slot"), nil
	})
}
