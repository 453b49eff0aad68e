package publisher

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/outbox"
)

func TestPoisonStopsBeforeTheWire(t *testing.T) {
	eachMode(t, func(c *jetstream.StreamConfig) { c.MaxMsgSize = 2000 }, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 5)
		events[3].Payload = make([]byte, 3000)
		d.read(events...)
		err := d.run()
		poison, is := errors.AsType[*outbox.PoisonError](err)
		if !is || poison.ID != ids[3] || !strings.Contains(poison.Reason, "2000") {
			t.Fatalf("error is %v, want poison of %s with the limit", err, ids[3])
		}
		if d.p.Stored() != 3 {
			t.Errorf("%d are stored, want the 3 before it", d.p.Stored())
		}
		d.expect(ids[:3])
	})
}

// The stream's limit can shrink while an epoch runs. Then a refusal means poison only if the event was alone in flight.
func TestPoisonByTheServer(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		cfg := d.stream.CachedInfo().Config
		cfg.MaxMsgSize = 2000
		if _, err := d.js.UpdateStream(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		events, ids := series(1, 50)
		events[30].Payload = make([]byte, 3000)
		d.read(events...)
		err := d.run()
		poison, is := errors.AsType[*outbox.PoisonError](err)
		if !is || poison.ID != ids[30] {
			t.Fatalf("error is %v, want poison of %s", err, ids[30])
		}
		d.expect(ids[:30])
	})
}

func TestSkipEvent(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		events, ids := series(1, 5)
		events[2].Refuse("as a test")
		d.p.cfg.Skip = map[string]bool{outbox.FormatTransaction(testOrigin, events[2].Position, events[2].CommitTime): true}
		d.begin(0)
		d.read(events...)
		d.mustRun()
		d.expect(slices.Delete(ids, 2, 3))
		d.expectCounts(Counts{Published: 4, Dropped: 1})
	})
}

// An event that obeys relay's rules and that only the client library refuses can be left out like any other.
func TestPoisonByTheClient(t *testing.T) {
	for name, want := range map[string]Counts{"park": {Published: 9, Parked: 1}, "skip": {Published: 9, Dropped: 1}} {
		t.Run(name, func(t *testing.T) {
			eachMode(t, nil, func(t *testing.T, d *driver) {
				events, ids := series(1, 10)
				bad := &events[5]
				bad.Headers = []outbox.Header{{Name: "@type", Value: "x"}} // no decoder has judged it
				d.p.cfg.Park = name == "park"
				d.p.cfg.Skip = map[string]bool{outbox.FormatTransaction(testOrigin, bad.Position, bad.CommitTime): name == "skip"}
				d.begin(0)
				d.read(events...)
				d.mustRun()
				d.expect(slices.Delete(ids, 5, 6))
				d.expectCounts(want)
			})
		})
	}
}
