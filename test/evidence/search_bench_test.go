package evidence

import (
	"flag"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

var searchEvents = flag.Int("search-events", 1_000_000, "the size of the stream in BenchmarkSearchBesideVerify")

// BenchmarkSearchBesideVerify times tail's search for one aggregate, and verify, in turns on the same delivered events.
// The search is to take no longer, so search/verify is at most 1:
//
//	go test ./test/evidence -run '^$' -bench SearchBesideVerify -benchtime 3x -timeout 30m
func BenchmarkSearchBesideVerify(b *testing.B) {
	const aggregateEvents = 4 // spread over the whole stream
	w := harness.New(b, harness.Config{ProductionTimeouts: true, Stream: harness.Batched})
	w.Start("--log-level=info", fixture.NoAudit)
	w.Exec(`INSERT INTO outbox (id, topic, aggregate_id, payload)
		SELECT gen_random_uuid(), 'order.created', 'order-' || n % $2, jsonb_build_object('fill', repeat('x', 200))
		FROM generate_series(1, $1) n`, *searchEvents, *searchEvents/aggregateEvents)
	for w.Count() < *searchEvents {
		sandbox.LetPass(b, 100*time.Millisecond)
	}
	w.WaitConfirmed()
	w.Exec(`VACUUM ANALYZE outbox`)
	timed := func(command ...string) (took time.Duration, output string) {
		began := time.Now()
		// The proxies would slow both commands down.
		run := w.StartCommand(append(command, "--database-url", w.Database, "--nats-url", w.NC.ConnectedUrl())...)
		for run.Running() {
			sandbox.LetPass(b, 5*time.Millisecond)
		}
		took = time.Since(began)
		if code := run.Exit(); code != 0 {
			b.Fatalf("%s exits %d: %s", command[0], code, run.Log())
		}
		return took, run.Log()
	}
	var search, verify time.Duration
	for b.Loop() {
		took, output := timed("tail", "--no-follow", "--aggregate", "order-42")
		if found := strings.Count(output, "order.created"); found != aggregateEvents {
			b.Fatalf("the search has found %d events:\n%s", found, output)
		}
		search += took
		took, _ = timed("verify")
		verify += took
	}
	b.ReportMetric(search.Seconds()/float64(b.N), "s/search")
	b.ReportMetric(verify.Seconds()/float64(b.N), "s/verify")
	b.ReportMetric(search.Seconds()/verify.Seconds(), "search/verify")
}
