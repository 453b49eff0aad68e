package test

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Comparisons while events are written, and while the relay is killed again and again: none may call an event missing that is
// only late, or find anything else wrong.
func TestVerifyUnderLoad(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	d := startDisaster(t, harness.New(t, harness.Config{Stream: batched}))
	defer d.stop()
	kills := 0
	stop := repeat(0, func() {
		moment(t, 100*time.Millisecond, time.Second)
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
	compare := func() {
		b, code := d.verify()
		if b.Waiting > 0 {
			pending++
		}
		if code == 3 || !b.Balanced || b.Missing+b.Unstorable+b.Doubled+b.OutOfOrder+b.Expired+b.Earlier+b.WithoutRow+b.IDReused > 0 {
			t.Errorf("exit %d, %+v", code, b)
		}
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
		compare()
	}
	d.settle()
}
