package main

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// TestDelayOfABusyFlow checks how many round trips to NATS an event takes, as docs/performance.md states it.
func TestDelayOfABusyFlow(t *testing.T) {
	defer oneCore()()
	for _, c := range []struct {
		name      string
		roundTrip time.Duration
		most      float64 // round trips
	}{
		{"one batch in flight", 4 * time.Millisecond, 1.5},
		{"an open batch", 6 * time.Millisecond, 0.6},
	} {
		t.Run(c.name, func(t *testing.T) {
			plan := Plan{Set: loneRelay()}
			plan.Set.Batched = true
			plan.Set.Latency = 0
			plan.Set.Distance = c.roundTrip / 2
			var mean time.Duration
			res := runWith(t, plan, func(w *world) { mean = w.meanDelay() })
			var text strings.Builder
			if !printResult(&text, plan, res) {
				t.Fatal(lastLines(text.String(), 60))
			}
			got := float64(mean) / float64(c.roundTrip)
			t.Logf("an event takes %.2f round trips", got)
			if got < 0.5 || got > c.most {
				t.Errorf("want 0.5 to %.2f round trips", c.most)
			}
		})
	}
}

// meanDelay commits single events at random times, 500 a second, and returns their mean time until they are stored.
func (w *world) meanDelay() time.Duration {
	const (
		events  = 1000
		meanGap = 2 * time.Millisecond
		step    = 100 * time.Microsecond
	)
	w.await(w.delivery())
	rng := rand.New(rand.NewPCG(1, 1))
	var waited time.Duration // by all events together
	last := w.events + events
	for end := time.Now().Add(settleTime); w.check.Stored() < last && time.Now().Before(end); pass(step) {
		if w.events < last && rng.Int64N(int64(meanGap/step)) == 0 {
			w.commit(1)
		}
		waited += step * time.Duration(w.events-w.check.Stored())
	}
	return waited / events
}
