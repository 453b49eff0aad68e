package test

import (
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// The primary dies and its standby is promoted: with a failover slot the relay goes on there, and nothing is lost, doubled
// or reordered.
func TestFailoverSlot(t *testing.T) {
	t.Parallel()
	p := startFailoverPair(t)
	w := p.world(t)
	w.MustDo("slot", "create", "--failover")
	if err := p.primary.Set(t.Context(), "synchronized_standby_slots", standbySlot); err != nil {
		t.Fatal(err)
	}
	standby := p.connect(t, w.Database)
	relay := w.Start()
	insert(w, 1, 50)
	w.WaitCount(50)
	p.waitSynced(t, w, standby)
	insert(w, 51, 100) // the copy is behind now
	w.WaitCount(100)

	stopPostgres(t, p.primary, sandbox.Immediate)
	w.PGProxy.SetTarget(p.standby.Addr())
	relay.WaitLog("is a standby in recovery")
	began := time.Now()
	p.promote(t, w, standby)
	insert(w, 101, 150)
	w.ExpectIDs(eventIDs(1, 150))
	t.Logf("all events were stored %s after the promotion began", time.Since(began).Round(time.Millisecond))
	w.WaitConfirmed()
	stopped(t, relay)
}

// Events that the old primary had sent to the relay and not to its standby are gone from the database after a failover,
// and in the stream. New events at the same LSNs are other events: they are not taken for those.
func TestFailoverThatLostTransactions(t *testing.T) {
	t.Parallel()
	p := startFailoverPair(t)
	w := p.world(t)
	w.MustDo("slot", "create", "--failover") // synchronized_standby_slots is not set: what allows it
	standby := p.connect(t, w.Database)
	relay := w.Start()
	insert(w, 1, 50)
	w.WaitCount(50)
	p.waitSynced(t, w, standby)
	_ = standby.Close(t.Context())
	stopPostgres(t, p.standby, sandbox.Fast)
	insert(w, 51, 100)
	w.WaitCount(100)
	w.WaitConfirmed()

	stopPostgres(t, p.primary, sandbox.Immediate)
	if err := p.standby.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	standby = p.connect(t, w.Database)
	p.promote(t, w, standby)
	w.PGProxy.SetTarget(p.standby.Addr())
	insert(w, 201, 300)
	w.ExpectIDs(slices.Concat(eventIDs(1, 100), eventIDs(201, 300)))
	w.WaitConfirmed()
	stopped(t, relay)
	var rows int
	if err := w.Conn.QueryRow(t.Context(), `SELECT count(*) FROM outbox WHERE id BETWEEN $1 AND $2`, eventID(51), eventID(100)).Scan(&rows); err != nil || rows != 0 {
		t.Errorf("%d of the lost events are in the database, %v: the test proves nothing", rows, err)
	}
}
