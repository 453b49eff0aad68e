package publisher

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/outbox"
)

// order is an event with a number for an id, as an outbox of integers has them.
func order(id string, position outbox.Position, body string) outbox.Event {
	ev := event(id, position.CommitLSN)
	ev.Payload = []byte(body)
	return ev
}

// The id alone does not prove that the stream has an event. The event counts as stored only if the message is the same
// event or has the same content. Else the relay stops and names both, also after the duplicate window.
func TestIDUsedTwice(t *testing.T) {
	at, later := outbox.Position{CommitLSN: 0x300}, outbox.Position{CommitLSN: 0x380}
	first, other := order("101", at, "1"), order("101", at, "2")
	store := func(d *driver) { d.store(first) }
	const (
		stored = `the event at "outbox_relay@7412345678901234567 0/300 0"`
		billed = `the event at "billing@7412345678901234567 0/300 0"`
	)
	for name, c := range map[string]struct {
		before func(*driver) // stores a message with the id 101 at sequence 2
		next   outbox.Event
		says   string // what the error says about that message; "": the next event counts as stored
	}{
		"the same event":         {store, first, ""},
		"inserted again":         {store, order("101", later, "1"), ""},
		"removed since":          {func(d *driver) { d.store(first); d.delete(2) }, first, ""},
		"after a failover":       {store, order("101", later, "2"), stored},
		"at the same position":   {store, moved(other), stored},
		"of another outbox":      {func(d *driver) { d.storeAs("billing", first) }, other, billed},
		"of somebody else":       {func(d *driver) { d.forge("101", "2") }, first, "a message that no relay wrote"},
		"the same, not by relay": {func(d *driver) { d.forge("101", "1") }, first, ""},
	} {
		t.Run(name, func(t *testing.T) {
			eachMode(t, func(s *jetstream.StreamConfig) { s.Duplicates = time.Minute }, func(t *testing.T, d *driver) {
				d.begin(0)
				d.read(event("100", 0x100))
				d.mustRun()
				c.before(d)
				d.begin(0x200)
				d.read(event("e", 0x280), c.next, event("f", 0x400))
				err := d.run()
				if c.says == "" {
					if err != nil || d.p.Stored() != 3 {
						t.Errorf("%d of 3 are stored, error is %v", d.p.Stored(), err)
					}
					return
				}
				poison, is := errors.AsType[*outbox.PoisonError](err)
				if !is || poison.ID != "101" || !strings.Contains(poison.Reason, "at sequence 2, in "+c.says) || d.p.Stored() != 1 {
					t.Errorf("%d are stored, want 1; error is %v, want one that says %s", d.p.Stored(), err, c.says)
				}
			})
		})
	}
}

// moved returns an event with another commit time, as another timeline can have it at the same position.
func moved(ev outbox.Event) outbox.Event {
	ev.CommitTime = ev.CommitTime.Add(time.Microsecond)
	return ev
}

// store stores an event as the relay of the same slot does.
func (d *driver) store(ev outbox.Event) {
	d.t.Helper()
	d.storeAs(testOrigin.Slot, ev)
}

// storeAs stores an event as the relay of another slot does.
func (d *driver) storeAs(slot string, ev outbox.Event) {
	d.t.Helper()
	other := &driver{t: d.t, p: New(d.p.cfg, d.p.log), js: d.js, stream: d.stream, awake: make(chan struct{}, 1)}
	defer other.p.Close()
	other.beginAs(outbox.Origin{Slot: slot, System: testOrigin.System}, 0x200)
	other.read(ev)
	other.mustRun()
}

// After the duplicate window the tail is compared in the same way: an event is not skipped because another one had its
// id.
func TestIDUsedTwiceInTheTail(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		d.read(event("100", 0x100), event("101", 0x300), event("102", 0x400))
		d.mustRun()
		d.outlive()
		d.begin(0x200)
		d.read(event("101", 0x280)) // inserted again
		d.mustRun()
		d.read(order("102", outbox.Position{CommitLSN: 0x380}, "2"))
		err := d.run()
		poison, is := errors.AsType[*outbox.PoisonError](err)
		if !is || !strings.Contains(poison.Reason, "at sequence 3") {
			t.Errorf("error is %v, want one that names the sequence", err)
		}
		d.expect([]string{"100", "101", "102"})

		again := order("102", outbox.Position{CommitLSN: 0x380}, "2")
		d.p.cfg.Skip = map[string]bool{outbox.FormatTransaction(testOrigin, again.Position, again.CommitTime): true}
		d.begin(0x300)
		d.read(again, event("103", 0x500))
		d.mustRun()
		d.expect([]string{"100", "101", "102", "103"})
	})
}

// Events that the stream had and has removed, as a work queue does, count as stored. Each costs a question, and none a
// fault.
func TestKnownEvents(t *testing.T) {
	eachMode(t, func(s *jetstream.StreamConfig) { s.Duplicates = time.Minute }, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 120)
		d.read(events[:100]...)
		d.mustRun()
		if err := d.stream.Purge(t.Context()); err != nil {
			t.Fatal(err)
		}
		d.begin(0)
		d.read(events...)
		d.mustRun()
		d.expect(ids[100:])
		d.expectCounts(Counts{Published: 120, Duplicates: 100})
		if len(d.ends) > 0 {
			t.Errorf("epochs ended with %v", d.ends)
		}
	})
}

// Two pending events have the same id, and the stream has the first: relay does not store the first again.
func TestIDTwiceInTheWindow(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		first, second := event("1", 0x100), order("1", outbox.Position{CommitLSN: 0x200}, "2")
		d.begin(0)
		d.read(first)
		d.mustRun()
		d.outlive()
		d.p.Begin(testOrigin, d.p.wake)
		d.read(first, second)
		d.mustRun()
		if m, err := d.stream.GetMsg(t.Context(), 2); err != nil || string(m.Data) != "2" {
			t.Errorf("the second message is %+v, %v, want the second event", m, err)
		}
	})
}
