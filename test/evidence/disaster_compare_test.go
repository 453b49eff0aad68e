package evidence

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Comparisons while events are written, and while the relay is killed again and again: none may call an event missing that is
// only late, or find anything else wrong.
func TestVerifyUnderLoad(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := startDisaster(t, harness.New(t, harness.Config{ProductionTimeouts: true, Stream: harness.Batched}))
	defer d.stop()
	kills := 0
	stop := fixture.Repeat(0, func() {
		sandbox.AnyMoment(t, 100*time.Millisecond, time.Second)
		if r := d.relays.last(); r != nil {
			r.Crash()
			kills++
		}
	})
	defer stop()
	comparisons, pending := 2, 0
	if sandbox.Thorough() {
		comparisons = 8
	}
	compare := func(flags ...string) balanceOf {
		b, code := d.verify(flags...)
		if b.Waiting > 0 {
			pending++
		}
		// A relay that holds the slot and is still behind when the wait ends leaves its events pending, and the verdict open.
		wrong := b.Missing + b.Unstorable + b.Doubled + b.OutOfOrder + b.Expired + b.Earlier + b.WithoutRow + b.IDReused
		if code == 3 || wrong > 0 || !b.Balanced && b.Waiting == 0 {
			t.Errorf("exit %d, %+v", code, b)
		}
		return b
	}
	for range comparisons {
		compare()
	}
	t.Logf("%d comparisons, %d with pending events, of up to %d rows", comparisons, pending, d.rows())
	stop()
	t.Logf("%d kills", kills)
	// Retention goes by created_at, so the oldest rows that are left are not the first in the stream.
	d.phantoms = true
	for range min(comparisons, 3) {
		d.more(50)
		d.Exec(`DELETE FROM outbox WHERE created_at < clock_timestamp() - interval '200 ms'`)
		if b := compare("--wait=" + sandbox.Stretch(harness.Limit).String()); !b.Balanced {
			t.Errorf("not balanced beside a relay that keeps running: %+v", b)
		}
	}
	d.settle()
}
