package delivery

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// One relay with both hosts in its URL, the standby first, from the set-up to a cut-over that leaves the old primary running.
func TestTwoHosts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := harness.StartFailoverPair(t)
	w := p.World(t)
	both := "--database-url=" + strings.Replace(w.Database, p.Primary.Addr(), p.Standby.Addr()+","+p.Primary.Addr(), 1)
	standby := p.Connect(t, w.Database)
	w.MustDo("slot", "create", "--failover", both)
	harness.Says(t, "doctor", w.MustDo("doctor", "--json"), "copies are not checked", "ignore_slots")
	harness.Says(t, "doctor", w.MustDo("doctor", "--json", both), p.Standby.Addr()+" has no copy")
	for _, command := range [][]string{{"verify"}, {"repair", "--yes"}} {
		_, out, errs := w.Do(append(command, "--database-url="+p.On(w.Database))...)
		harness.Says(t, command[0]+" on the standby", out+errs, "connect to the primary")
	}

	setPostgres(t, p.Primary, "synchronized_standby_slots", harness.StandbySlot)
	relay := w.Start(both, fixture.SessionTimeout(10*time.Minute))
	fixture.Insert(w, 1, 10)
	w.WaitCount(10)
	p.WaitSynced(t, w, standby)
	harness.Says(t, "doctor", w.MustDo("doctor", "--json", both), p.Standby.Addr()+" has a synchronized copy")

	harness.StopPostgres(t, p.Standby, sandbox.Fast)
	fixture.Insert(w, 11, 20)
	began := time.Now()
	relay.WaitLog("synchronized_standby_slots names " + harness.StandbySlot)
	t.Logf("the standby was named after %s", time.Since(began))
	if code, out, _ := w.Do("status", "--json", both); code != 3 || !strings.Contains(out, "names "+harness.StandbySlot) || w.Count() != 10 {
		t.Errorf("with %d of 20 events stored, status exits with %d:\n%s", w.Count(), code, out)
	}
	if err := p.Standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.WaitCount(20)

	setPostgres(t, p.Primary, "default_transaction_read_only", "on")
	defer func() { setPostgres(t, p.Primary, "default_transaction_read_only", "off") }()
	p.Promote(t, w, p.Connect(t, w.Database))
	began = time.Now()
	fixture.Insert(w, 21, 30)
	w.ExpectIDs(fixture.EventIDs(1, 30))
	t.Logf("the new primary's events were stored after %s", time.Since(began))
	harness.Stopped(t, relay)
	sandbox.WaitFor(t, harness.Limit, "doctor names the old primary's slot", func() (bool, error) {
		_, out, _ := w.Do("doctor", "--json", both)
		return strings.Contains(out, p.Primary.Addr()+" has a stale slot"), nil
	})
}
