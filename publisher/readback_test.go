package publisher

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// warmUp is the number of events after which an epoch's batches are large enough for these tests.
const warmUp = 15

func longWindow(s *jetstream.StreamConfig) { s.Duplicates = time.Hour }

// warm begins a session in which the next events go out in batches, and returns the ids that it has stored.
func (d *driver) warm() []string {
	d.t.Helper()
	events, ids := series(1, warmUp)
	d.begin(0)
	d.read(events...)
	d.mustRun()
	return ids
}

// pause lets the next run begin as if nothing had been in flight for a while.
func (d *driver) pause() { d.paused = true }

// expectReused checks that publishing has halted at an event because of its id, with so many events counted as stored.
func (d *driver) expectReused(err error, id string, stored int) {
	d.t.Helper()
	poison, is := errors.AsType[*outbox.PoisonError](err)
	if !is || poison.ID != id || !strings.Contains(poison.Reason, "used twice") || int(d.p.Stored()) != stored {
		d.t.Errorf("%d events count as stored, want %d; error is %v, want a halt at %s", d.p.Stored(), stored, err, id)
	}
}

// Another writer uses an id before its event comes. relay halts there and stores nothing behind it, at any batch size.
func TestForeignIDBeforeTheEvent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ size, at int }{{1, 0}, {2, 0}, {5, 0}, {5, 1}, {5, 4}, {500, 0}} {
		t.Run(fmt.Sprintf("event %d of %d", c.at+1, c.size), func(t *testing.T) {
			eachMode(t, longWindow, func(t *testing.T, d *driver) {
				before := d.warm()
				events, ids := series(warmUp+1, warmUp+c.size)
				d.forge(ids[c.at], "other")
				d.read(events...)
				d.pause()
				err := d.run()
				d.expectReused(err, ids[c.at], warmUp+c.at)
				d.expect(slices.Concat(before, ids[c.at:c.at+1], ids[:c.at]))
			})
		})
	}
}

// Another writer uses an id after relay's last message is stored, and its event is read before the ack of that message arrives.
// The ack is older than the other message, so it cannot replace the probe.
func TestForeignIDWhileAnAckIsAwaited(t *testing.T) {
	t.Parallel()
	d := newDriver(t, func(s *jetstream.StreamConfig) { longWindow(s); s.AllowBatchPublish = true })
	proxy := d.viaProxy()
	d.begin(0)
	d.p.epoch.protocol.(*batches).progress.measured(0) // the server is near, however busy the machine is
	earlier, before := series(1, warmUp+1)
	d.read(earlier[:warmUp]...)
	d.mustRun()
	now := time.Now()
	turn := func() {
		if err := errors.Join(d.p.Collect(now), d.p.Publish(now)); err != nil {
			t.Fatal(err)
		}
	}

	ack := fmt.Appendf(nil, `"stream":"S","seq":%d`, len(before))
	hook, held := sandbox.HoldFirst(func(m sandbox.NATSMessage) bool { return !m.ToServer && bytes.Contains(m.Body, ack) })
	proxy.OnNATS(hook)
	d.read(earlier[warmUp])
	turn()
	select {
	case <-held:
	case <-time.After(requestLimit):
		t.Fatal("no ack has come")
	}

	events, ids := series(100, 104)
	d.forge(ids[0], "other")
	d.read(events...)
	turn()
	proxy.Release()
	d.until(func() bool { return !d.p.Blocked() })
	turn()

	d.expectReused(d.run(), ids[0], len(before))
	d.expect(append(before, ids[0]))
}

// Another writer's message takes the sequence of a duplicate while its batch is on the way, so the ack is the predicted
// one. Event 0 goes alone, event 1 begins the batch.
func TestForeignMessageInsideABatch(t *testing.T) {
	t.Parallel()
	const backlog = 900 // events, over the budget for read-backs
	for name, c := range map[string]struct {
		size, at  int
		reused    bool // the event has the id of an earlier one, and the foreign message has none
		same      bool // the foreign message has the event's content
		contended bool
		deferring bool // only a read-back without an answer may be deferred, and not one that refutes
	}{
		"first":                      {size: 6, at: 1},
		"in the middle":              {size: 6, at: 3},
		"last":                       {size: 6, at: 5},
		"with deferred read-backs":   {size: 6, at: 3, deferring: true},
		"at a reused id":             {size: 6, at: 3, reused: true},
		"with the event's content":   {size: 6, at: 3, same: true},
		"first, in a backlog":        {size: backlog, at: 1},
		"in the middle of a backlog": {size: backlog, at: 3, contended: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDriver(t, func(s *jetstream.StreamConfig) { longWindow(s); s.AllowBatchPublish = true })
			proxy := d.viaProxy()
			d.p.cfg.DeferReadBacks = c.deferring
			before := d.warm()
			if c.contended {
				d.p.scope.contended = contendedFor
			}
			events, ids := series(warmUp+1, warmUp+c.size)
			ev, body := &events[c.at], "other"
			ev.Payload = []byte("held")
			if c.same {
				body = "held"
			}
			if c.reused {
				ev.ID, ids[c.at] = before[0], ""
			}
			d.read(events...)
			d.pause()
			err := d.runAround(proxy, ev, warmUp+c.at, func() { d.forge(ids[c.at], body) })
			if !c.same {
				d.expectReused(err, ev.ID, warmUp+c.at)
				return
			}
			d.expect(append(before, ids...))
			if counts := d.p.Counts(); err != nil || counts.Duplicates != 1 || counts.Reorders != 0 {
				t.Errorf("%+v, %v", counts, err)
			}
		})
	}
}

// runAround is like run, but calls between when the stream ends at the sequence last and the event is on the way.
func (d *driver) runAround(proxy *sandbox.Proxy, ev *outbox.Event, last int, between func()) error {
	d.t.Helper()
	var once sync.Once
	held, ran := make(chan struct{}, 1), make(chan error, 1)
	proxy.OnNATS(func(m sandbox.NATSMessage) (action sandbox.Action) {
		if m.ToServer && bytes.HasSuffix(m.Body, ev.Payload) {
			once.Do(func() { action = sandbox.Hold; held <- struct{}{} })
		}
		return action
	})
	go func() { ran <- d.run() }()
	sandbox.WaitFor(d.t, 20*time.Second, "the events before the held one are stored", func() (bool, error) {
		info, err := d.stream.Info(d.t.Context())
		return err == nil && len(held) > 0 && int(info.State.LastSeq) == last, err
	})
	between()
	proxy.Release()
	return <-ran
}

// Once another publisher has taken an expected sequence, the next contendedFor messages are read back whatever the budget is.
func TestTakenSequenceWidensTheReadBack(t *testing.T) {
	t.Parallel()
	d := newDriver(t, func(s *jetstream.StreamConfig) { s.AllowBatchPublish = true })
	d.warm()
	// Would a message of one byte be read back, behind a backlog of twice the budget?
	covered := func() bool { return d.p.scope.covers(1, 2*readBackBudget, time.Now()) }
	if covered() {
		t.Error("the only writer reads a backlog back")
	}
	d.foreign("")                  // a message without an id takes the sequence that the publisher expects
	d.read(event("next", 0x10000)) // committed after the events of warm
	d.mustRun()
	for i := range contendedFor + 1 {
		if got := covered(); got != (i < contendedFor) {
			t.Fatalf("message %d after a foreign one is read back: %t", i+1, got)
		}
	}
}
