package evidence

import (
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The stream still knows the ids of the messages that somebody has just purged: a repair waits until the duplicate window has
// passed, and takes no answer for an ack.
func TestDisasterPurgeRemembered(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, name := range []string{"in batches", "one by one"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "one by one" {
				sandbox.Full(t)
			}
			w := harness.New(t, harness.Config{ProductionTimeouts: true, Stream: func(c *jetstream.StreamConfig) {
				c.Duplicates, c.AllowBatchPublish = 2*time.Second, name == "in batches"
			}})
			d := startDisaster(t, w)
			defer d.stop()
			d.more(100)
			d.WaitConfirmed()
			d.purge()
			if p := d.repair(); p.Sent < 100 {
				t.Errorf("%d events sent", p.Sent)
			}
			d.settle()
		})
	}
}

// Poison events are parked beside the others. Once somebody has mended them in the table, a repair sends them.
func TestDisasterPoisonParked(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := startDisaster(t, harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Batched}), fixture.Parks)
	defer d.stop()
	d.Exec(fixture.TakeAnything)
	for i := range 20 {
		d.Exec(`INSERT INTO outbox (id, topic, payload, aggregate_id, sequence) VALUES ($1, 'a b', '{}', 'parked', $2)`, fixture.EventID(i), i)
	}
	d.more(100)
	if b, code := d.verify(); code != 3 || b.Unstorable != 20 || b.Missing > 0 {
		t.Errorf("verify: exit %d, %+v", code, b)
	}
	d.purge()
	sandbox.LetPass(t, 200*time.Millisecond)
	d.Exec(`UPDATE outbox SET topic = 'a' WHERE aggregate_id = 'parked' AND sequence < 10`)
	if code, out, errs := d.Do("repair", "--yes"); code != 3 {
		t.Errorf("repair: exit %d\n%s%s", code, out, errs)
	}
	if b, code := d.verify(); code != 3 || b.Unstorable != 10 || b.Missing > 0 {
		t.Errorf("verify: exit %d, %+v", code, b)
	}
	d.Exec(`UPDATE outbox SET topic = 'a' WHERE aggregate_id = 'parked' AND sequence >= 10`)
	d.late = 1 << 20 // all that was purged
	d.repair()
	d.settle()
	fixture.ExpectParked(t, d.World)
}
