package main

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// relay and the floor must both lie behind the proxy, or their ratio means nothing. A busy machine only adds to these delays.
func TestLatencyIncludesTheDistance(t *testing.T) {
	sandbox.Full(t)
	const roundTripMS = 4
	out := run(t, "go", "run", ".", "--json", "--parts=latency", "--rtt=4ms", "--turns=1", "--steady=1s", "--idle=1s")
	var tables struct{ Latency table }
	if err := json.Unmarshal(out, &tables); err != nil {
		t.Fatal(err)
	}
	rows := tables.Latency.Rows
	for _, name := range []string{"4ms round trip", clusterLabel + "4ms round trip"} {
		i := slices.IndexFunc(rows, func(r row) bool { return r.Name == name })
		if i < 0 {
			t.Fatalf("no row %q in %s", name, out)
		}
		for column, least := range map[string]figure{"ping ms": roundTripMS, "p50 ms": roundTripMS / 2, "floor's p50": roundTripMS / 2} {
			if got := rows[i].Figures[column]; !got.known() || got < least {
				t.Errorf("%s: %s is %.2f, want at least %.0f", name, column, got, least)
			}
		}
	}
}
