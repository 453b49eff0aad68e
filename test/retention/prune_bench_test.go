package retention

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// BenchmarkRetention writes 2 000 events a second, first alone, then while a million old rows are pruned, and reports the 99th
// percentile of an insert in both: go test ./test/retention -run '^$' -bench Retention -benchtime 1x
func BenchmarkRetention(b *testing.B) {
	const old, alone = 1_000_000, 15 * time.Second
	w := harness.New(b, harness.Config{ProductionTimeouts: true, Stream: harness.Window100ms})
	w.Start("--log-level=info")
	w.Exec(`INSERT INTO outbox (id, topic, payload, created_at) SELECT gen_random_uuid(), 'order.created', jsonb_build_object('fill', repeat('x', 200)), now() - interval '3 days'
		FROM generate_series(1, $1)`, old)
	for w.Count() < old {
		sandbox.LetPass(b, 100*time.Millisecond)
	}
	w.Exec(`VACUUM ANALYZE outbox`)
	b.ResetTimer()
	for range b.N {
		calm := fixture.WriteWhile(b, w, func() { sandbox.LetPass(b, alone) })
		began := time.Now()
		busy := fixture.WriteWhile(b, w, func() { b.Log(w.MustDo("outbox", "prune", "--older-than=24h")) })
		b.ReportMetric(time.Since(began).Seconds(), "s/prune")
		b.ReportMetric(fixture.Milliseconds(calm), "ms/p99-alone")
		b.ReportMetric(fixture.Milliseconds(busy), "ms/p99-prune")
		b.ReportMetric(float64(busy)/float64(calm), "p99-ratio")
	}
}
