package pump

import (
	"testing"
	"time"
)

// The relay reads rows at once until many arrive in an interval. Then it reads once in an interval, until few rows
// arrive or more than one read can take.
func TestGather(t *testing.T) {
	t.Parallel()
	start := time.Unix(1_700_000_000, 0)
	at := func(ms float64) time.Time { return start.Add(time.Duration(ms * float64(time.Millisecond))) }
	var g gather
	for _, step := range []struct {
		read   float64 // when a read begins, in ms
		events int
		size   int
		next   float64 // when the next read should begin; 0: at once
	}{
		{read: 1, events: 1, size: 100},
		{read: 1.1, events: 1, size: 100},
		{read: 2, events: 9, size: 100},           // the interval before had 2 events
		{read: 3, events: 50, size: 100, next: 4}, // the interval before had 9 events
		{read: 4, events: 50, size: 100, next: 5},
		{read: 5, events: 20, size: 10_000, next: 6},
		{read: 6, events: 1, size: 100}, // 200 000 bytes are more than a read takes
		{read: 9, events: 1, size: 100},
	} {
		g.begin(at(step.read))
		for range step.events {
			g.add(step.size)
		}
		want := time.Time{}
		if step.next != 0 {
			want = at(step.next)
		}
		if got := g.next(); !got.Equal(want) {
			t.Errorf("after the read at %.1f ms the next one is at %s, want %s", step.read, got.Sub(start), want.Sub(start))
		}
	}
}
