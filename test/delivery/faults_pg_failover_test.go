package delivery

import (
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The primary dies and its standby is promoted: with a failover slot the relay goes on there, and nothing is lost, doubled
// or reordered.
func TestFailoverSlot(t *testing.T) {
	t.Parallel()
	p := harness.StartFailoverPair(t)
	w := p.World(t)
	w.MustDo("slot", "create", "--failover")
	if err := p.Primary.Set(t.Context(), "synchronized_standby_slots", harness.StandbySlot); err != nil {
		t.Fatal(err)
	}
	standby := p.Connect(t, w.Database)
	relay := w.Start()
	fixture.Insert(w, 1, 50)
	w.WaitCount(50)
	p.WaitSynced(t, w, standby)
	fixture.Insert(w, 51, 100) // the copy is behind now
	w.WaitCount(100)

	harness.StopPostgres(t, p.Primary, sandbox.Immediate)
	w.PGProxy.SetTarget(p.Standby.Addr())
	relay.WaitLog("is a standby in recovery")
	began := time.Now()
	p.Promote(t, w, standby)
	fixture.Insert(w, 101, 150)
	w.ExpectIDs(fixture.EventIDs(1, 150))
	t.Logf("all events were stored %s after the promotion began", time.Since(began).Round(time.Millisecond))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}

// Events that the old primary had sent to the relay and not to its standby are gone from the database after a failover,
// and in the stream. New events at the same LSNs are other events: they are not taken for those.
func TestFailoverThatLostTransactions(t *testing.T) {
	t.Parallel()
	p := harness.StartFailoverPair(t)
	w := p.World(t)
	w.MustDo("slot", "create", "--failover") // synchronized_standby_slots is not set: what allows it
	standby := p.Connect(t, w.Database)
	relay := w.Start()
	fixture.Insert(w, 1, 50)
	w.WaitCount(50)
	p.WaitSynced(t, w, standby)
	_ = standby.Close(t.Context())
	harness.StopPostgres(t, p.Standby, sandbox.Fast)
	fixture.Insert(w, 51, 100)
	w.WaitCount(100)
	w.WaitConfirmed()

	harness.StopPostgres(t, p.Primary, sandbox.Immediate)
	if err := p.Standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	standby = p.Connect(t, w.Database)
	p.Promote(t, w, standby)
	w.PGProxy.SetTarget(p.Standby.Addr())
	fixture.Insert(w, 201, 300)
	w.ExpectIDs(slices.Concat(fixture.EventIDs(1, 100), fixture.EventIDs(201, 300)))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	var rows int
	if err := w.Conn.QueryRow(t.Context(), `SELECT count(*) FROM outbox WHERE id BETWEEN $1 AND $2`, fixture.EventID(51), fixture.EventID(100)).Scan(&rows); err != nil || rows != 0 {
		t.Errorf("%d of the lost events are in the database, %v: the test proves nothing", rows, err)
	}
}
