package publisher

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// farDriver returns a publisher with an open batch, and the ids that it has stored. The test sets its clock, so that
// neither a round trip nor a timeout depends on the machine.
func farDriver(t *testing.T) (d *driver, ids []string, now time.Time) {
	d = newDriver(t, func(s *jetstream.StreamConfig) { longWindow(s); s.AllowBatchPublish = true })
	d.viaProxy().Delay(farRoundTrip)
	d.p.cfg.AckTimeout = time.Minute
	d.begin(0)
	events, ids := series(1, farSamples+2)
	now = time.Now()
	for _, ev := range events[:farSamples] {
		d.read(ev)
		if err := d.p.Publish(now); err != nil {
			t.Fatal(err)
		}
		d.until(func() bool { return !d.p.Blocked() })
		now = now.Add(farRoundTrip)
		if err := d.p.Collect(now); err != nil {
			t.Fatal(err)
		}
	}
	d.read(events[farSamples:]...)
	d.until(func() bool {
		return d.p.Collect(now) == nil && d.p.Publish(now) == nil && d.p.window.sent == d.p.Read()
	})
	d.until(func() bool { return len(d.ids()) == len(ids) })
	return d, ids, now
}

func TestFarEventsDoNotWaitForAnAck(t *testing.T) {
	t.Parallel()
	d, before, now := farDriver(t)
	events, ids := series(100, 120)
	for _, ev := range events {
		want := d.p.Flight() + 1
		d.read(ev)
		if err := d.p.Publish(now); err != nil || d.p.Flight() != want {
			t.Fatalf("%d events are in flight, want %d: %v", d.p.Flight(), want, err)
		}
	}
	d.until(func() bool { return len(d.ids()) == len(before)+len(ids) })
	now = now.Add(batchPatience / 2)
	d.p.epoch.protocol.(*batches).progress.askedAt = time.Time{}
	// A progress read acks the events: nothing ends the batch.
	d.until(func() bool { return d.p.Collect(now) == nil && d.p.Flight() == 0 })
	d.expect(append(before, ids...))
	d.expectCounts(Counts{Published: uint64(len(before) + len(ids))})
}

// A second round trip for the read-back would halve the throughput of a full window.
func TestOneProgressReadAcksAFarEvent(t *testing.T) {
	t.Parallel()
	d, _, now := farDriver(t)
	b := d.p.epoch.protocol.(*batches)
	b.progress.askedAt = time.Time{}
	if err := d.p.Collect(now); err != nil || len(b.placements) == 0 {
		t.Fatalf("%d messages are to be read back: %v", len(b.placements), err)
	}
	d.until(func() bool { return len(b.progress.reads) == b.progress.asking })
	if err := d.p.Collect(now); err != nil || d.p.Flight() != 0 {
		t.Errorf("%d events are in flight: %v", d.p.Flight(), err)
	}
}

func TestOpenBatchKeepsOrderBehindAForeignMessage(t *testing.T) {
	t.Parallel()
	d, before, now := farDriver(t)
	d.foreign("foreign")
	events, ids := series(100, 105)
	for _, ev := range events {
		d.read(ev)
		if err := d.p.Publish(now); err != nil {
			t.Fatal(err)
		}
	}
	d.mustRun()
	d.expect(append(append(before, "foreign"), ids...))
}

func TestOpenBatchDoesNotCountASkippedEvent(t *testing.T) {
	t.Parallel()
	for name, followers := range map[string]int{"last": 0, "in the middle": 3, "before a backlog": 900} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, before, now := farDriver(t)
			d.mustRun()
			events, ids := series(100, 100+followers)
			d.forge(ids[0], "other")
			d.read(events...)
			if err := d.p.Publish(now); err != nil {
				t.Fatal(err)
			}
			d.expectReused(d.run(), ids[0], len(before))
		})
	}
}

func TestOpenBatchBoundsTheBytesInFlight(t *testing.T) {
	t.Parallel()
	d, _, now := farDriver(t)
	events, _ := series(100, 199)
	d.p.epoch.protocol.(*batches).maxBytes = 10 * events[0].Size()
	d.read(events...)
	before := d.p.Flight()
	if err := d.p.Publish(now); err != nil || d.p.Flight() > before+20 {
		t.Errorf("%d events are in flight: %v", d.p.Flight(), err)
	}
	d.mustRun()
}
