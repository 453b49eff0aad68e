package delivery

import (
	"testing"
	"time"

	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// BenchmarkStop reports the time from a SIGTERM until a leader's process and its walsender have ended, with events in
// flight and all workers on: go test ./test/delivery -run '^$' -bench Stop -benchtime 20x
func BenchmarkStop(b *testing.B) {
	const events = 1000
	w := harness.New(b, harness.Config{ProductionTimeouts: true})
	var stops int
	var total, longest time.Duration
	for b.Loop() {
		relay := w.Start("--retention=24h", "--listen=127.0.0.1:0")
		w.WaitConfirmed()
		fixture.InsertAtOnce(w, stops*events+1, (stops+1)*events)
		began := time.Now()
		if code := relay.Terminate(); code != 0 {
			b.Fatalf("exit %d", code)
		}
		took := time.Since(began)
		stops++
		total += took
		longest = max(longest, took)
	}
	b.ReportMetric(fixture.Milliseconds(total)/float64(stops), "ms/stop")
	b.ReportMetric(fixture.Milliseconds(longest), "ms/longest")
}
