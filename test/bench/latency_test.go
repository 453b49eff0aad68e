package main

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// relay and the floor must both lie behind the proxy, or their ratio means nothing. The round trip is so long that a
// busy machine alone does not cause such a delay.
// The cluster's rows exist only below sameRegion, so this test does not check them.
func TestLatencyIncludesTheDistance(t *testing.T) {
	sandbox.Full(t)
	out := run(t, "go", "run", ".", "--json", "--parts=latency", "--rtt=400ms", "--turns=1", "--steady=1s", "--idle=1s")
	var tables struct{ Latency table }
	if err := json.Unmarshal(out, &tables); err != nil {
		t.Fatal(err)
	}
	rows := tables.Latency.Rows
	i := slices.IndexFunc(rows, func(r row) bool { return r.Name == "400ms round trip" })
	if i < 0 {
		t.Fatalf("no row has the round trip: %s", out)
	}
	for column, least := range map[string]figure{"ping ms": 400, "p50 ms": 200, "floor's p50": 200} {
		if got := rows[i].Figures[column]; !got.known() || got < least {
			t.Errorf("%s is %.2f, want at least %.0f", column, got, least)
		}
	}
}
