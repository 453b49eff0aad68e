package evidence

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// BenchmarkVerifySnapshot reports for which share of its run verify holds a snapshot of a million delivered rows, as
// pg_stat_activity shows it every 20 ms: go test ./test/evidence -run '^$' -bench VerifySnapshot -benchtime 3x
func BenchmarkVerifySnapshot(b *testing.B) {
	const rows = 1_000_000
	w := harness.New(b, harness.Config{ProductionTimeouts: true, Stream: harness.Batched})
	w.Start("--log-level=info", fixture.NoAudit)
	w.Exec(`INSERT INTO outbox (id, topic, payload) SELECT gen_random_uuid(), 'order.created', jsonb_build_object('fill', repeat('x', 200))
		FROM generate_series(1, $1)`, rows)
	for w.Count() < rows {
		sandbox.LetPass(b, 100*time.Millisecond)
	}
	w.WaitConfirmed()
	w.Exec(`VACUUM ANALYZE outbox`)
	var held, run time.Duration
	for b.Loop() {
		// The proxies would slow the reading of the stream down, and so flatter the share.
		verify := w.StartCommand("verify", "--database-url", w.Database, "--nats-url", w.NC.ConnectedUrl())
		for last := time.Now(); verify.Running(); {
			sandbox.LetPass(b, 20*time.Millisecond)
			var holds bool
			err := w.Conn.QueryRow(b.Context(), `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database()
				AND backend_type = 'client backend' AND backend_xmin IS NOT NULL AND pid <> pg_backend_pid())`).Scan(&holds)
			if err != nil {
				b.Fatal(err)
			}
			step := time.Since(last)
			last = last.Add(step)
			run += step
			if holds {
				held += step
			}
		}
		if code := verify.Exit(); code != 0 {
			b.Fatalf("verify exits %d", code)
		}
	}
	b.ReportMetric(held.Seconds()/float64(b.N), "s/snapshot")
	b.ReportMetric(100*float64(held)/float64(run), "%snapshot")
}
