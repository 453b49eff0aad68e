package delivery

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// NATS stores an event, and the connection breaks before the ack arrives. Relay finds the event in the stream and does
// not store it twice.
func TestCutBetweenPublishAndAck(t *testing.T) {
	t.Parallel()
	const cuts = 12
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	n, cut, next := 0, 0, 3
	w.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if !acknowledges(m) || cut == cuts {
			return sandbox.Forward
		}
		if n++; n < next {
			return sandbox.Forward
		}
		cut++
		n, next = 0, 2+cut*3%17 // at least one comes through: so the pause stays short
		return sandbox.CutConnection
	})
	relay := w.Start()
	harness.Leads(t, relay)
	fixture.InsertAtOnce(w, 1, 500)
	w.ExpectIDs(fixture.EventIDs(1, 500))
	goesOn(t, w, relay)
	all := pauses(t, relay)
	broken := 0
	for i, p := range all {
		if fenced(p) {
			continue
		}
		if broken++; p.code != "connection" || p.attempt != 1 && !fenced(all[i-1]) {
			t.Errorf("try %d, code %q: %s", p.attempt, p.code, p.reason)
		}
	}
	if broken != cuts {
		t.Errorf("%d pauses, %d cuts", broken, cuts)
	}
	expectPaced(t, all)
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}

// No ack ever reaches relay. Each attempt stores one event, and relay then finds the event in the stream.
func TestEventsAreStoredAlthoughNoAckArrives(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	w.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if acknowledges(m) {
			return sandbox.CutConnection
		}
		return sandbox.Forward
	})
	relay := w.Start()
	harness.Leads(t, relay)
	fixture.InsertAtOnce(w, 1, 4)
	w.ExpectIDs(fixture.EventIDs(1, 4))
	goesOn(t, w, relay) // although the broker's answers are still cut off
	expectPaced(t, pauses(t, relay))
	w.NATSProxy.OnNATS(nil)
	fixture.Insert(w, 5, 5)
	w.ExpectIDs(fixture.EventIDs(1, 5))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}

// The connection to NATS breaks several times during a large transaction. Relay needs no more memory than without the
// breaks, and no event stays in flight.
func TestBrokenConnectionsCostNoMemory(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const events, cuts = 20_000, 5
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start("--window=2048", "--audit-every=0") // a pass has its own memory
	harness.Leads(t, relay)
	fixture.InsertAtOnce(w, 1, events)
	w.WaitCount(events)
	w.WaitConfirmed()
	calm := usageOf(t, relay.Process)
	acked, cut := 0, 0
	w.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if !acknowledges(m) || cut == cuts {
			return sandbox.Forward
		}
		if acked++; acked < 1000 {
			return sandbox.Forward
		}
		acked = 0
		cut++
		return sandbox.CutConnection
	})
	fixture.InsertAtOnce(w, events+1, 2*events)
	w.ExpectIDs(fixture.EventIDs(1, 2*events))
	goesOn(t, w, relay)
	cutUp := usageOf(t, relay.Process)
	const slack = 32 << 20
	if cutUp.PeakRSSBytes > calm.PeakRSSBytes+slack {
		t.Errorf("at most %d MiB of memory with cuts, %d MiB before them", cutUp.PeakRSSBytes>>20, calm.PeakRSSBytes>>20)
	}
	if n := len(pauses(t, relay)); n < cuts || cut != cuts {
		t.Errorf("%d pauses, %d cuts, want %d", n, cut, cuts)
	}
	harness.Stopped(t, relay)
	if !strings.Contains(relay.Log(), `msg="stopping: storing the pending events" cause="signal terminated" events_waiting=0`) {
		t.Error("events were left in the window")
	}
	oneHolder(t, watch)
}

// JetStream's API falls silent while the stream still stores. More than a window of events is delivered, and PostgreSQL keeps
// them until the first batch is read back.
func TestDeliveryGoesOnWithoutReadBacks(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const events = 200
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.AllowBatchPublish = true }})
	relay := w.Start("--window=50", "--ack-timeout="+sandbox.Stretch(2*time.Second).String())
	fixture.InsertAtOnce(w, 1, 20)
	w.WaitCount(20)
	w.WaitConfirmed()
	w.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if m.ToServer && strings.HasPrefix(m.Subject, "$JS.API.") {
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	fixture.InsertAtOnce(w, 21, 40)
	end := w.LSN("SELECT pg_current_wal_insert_lsn()::text")
	fixture.Insert(w, 41, events)
	w.ExpectIDs(fixture.EventIDs(1, events))
	relay.WaitLog("code=read_back_deferred")
	if confirmed := w.ConfirmedLSN(); confirmed >= end {
		t.Errorf("%s is confirmed, and the batch before %s was not read back", confirmed, end)
	}
	w.NATSProxy.OnNATS(nil)
	w.WaitConfirmed()
	w.MustDo("verify")
	if all := pauses(t, relay); len(all) > 0 {
		t.Errorf("pauses: %v", all)
	}
}
