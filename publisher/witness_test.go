package publisher

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// farDriver returns a publisher with an open batch, and the ids that it has stored. Its clock stands still, so that no
// patience runs out on a slow machine.
func farDriver(t *testing.T) (d *driver, ids []string, now time.Time) {
	d = newDriver(t, func(s *jetstream.StreamConfig) { longWindow(s); s.AllowBatchPublish = true })
	d.viaProxy().Delay(farRoundTrip)
	ids = d.warm()
	events, more := series(warmUp+1, warmUp+2)
	d.read(events...)
	now = d.p.progress
	d.until(func() bool { return d.p.Collect(now) == nil && d.p.Publish(now) == nil && d.p.window.sent == warmUp+2 })
	d.until(func() bool { return len(d.ids()) == warmUp+2 })
	return d, append(ids, more...), now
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
	d.p.epoch.protocol.(*batches).witness.askedAt = time.Time{}
	d.until(func() bool { return d.p.Collect(now) == nil && d.p.Flight() == 0 }) // by a sighting: nothing ends the batch
	d.expect(append(before, ids...))
	d.expectCounts(Counts{Published: uint64(len(before) + len(ids))})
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
