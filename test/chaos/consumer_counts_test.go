package main

import (
	"testing"
	"time"
)

// The deletion of the consumers makes one kind of count true, and only while it lasts.
func TestFalseCounts(t *testing.T) {
	t.Parallel()
	noon := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	deletions := []span{{noon, noon.Add(time.Minute)}}
	during := span{noon.Add(time.Second), noon.Add(2 * time.Second)}
	later := span{noon.Add(time.Hour), noon.Add(time.Hour)}
	for name, c := range map[string]struct {
		scrape string
		seen   span
		log    string
		want   int
	}{
		"no count":             {scrape: `inbox_lost_effects{consumer="a"} 0`, seen: later},
		"another gauge":        {scrape: `inbox_held_events{consumer="a"} 3`, seen: later},
		"a fraction":           {scrape: `inbox_forgotten_seconds{consumer="a"} 0.5`, seen: later, want: 1},
		"a deleted consumer":   {scrape: `inbox_missing_consumers{consumer="a"} 1`, seen: during},
		"a recreated consumer": {scrape: `inbox_missing_consumers{consumer="a"} 1`, seen: later, want: 1},
		"an effect meanwhile":  {scrape: `inbox_unknown_effects{consumer="a"} 1`, seen: during, want: 1},

		"a deleted consumer in the log":   {log: "time=2026-01-01T12:00:01.000Z code=consumer_missing consumer=a"},
		"a recreated consumer in the log": {log: "time=2026-01-01T13:00:00.000Z code=consumer_missing consumer=a", want: 1},
		"an effect meanwhile in the log":  {log: "time=2026-01-01T12:00:01.000Z code=effects_lost consumer=a", want: 1},
	} {
		counts, err := countsInLog(c.log)
		if err != nil {
			t.Fatal(err)
		}
		counts = append(counts, countsInGauges(c.scrape, c.seen)...)
		if got := falseCounts(counts, deletions); len(got) != c.want {
			t.Errorf("%s: the false counts are %q, want %d", name, got, c.want)
		}
	}
}
