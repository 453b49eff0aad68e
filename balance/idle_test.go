package balance_test

import (
	"sync"
	"testing"
	"time"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Both connections of verify are silent while it reads a long stream. Only one of them is in a transaction, which matters to a pooler.
func TestVerifyBehindAnIdleTimeout(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const idleTimeout = 15 * time.Second
	for _, name := range []string{"direct", "pooled"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, r := withMissingEvents(t, harness.Config{})
			w.Start("--audit-every=0")
			w.Exec(`INSERT INTO outbox (topic, payload) VALUES ('a', '{}')`)
			w.WaitConfirmed()
			database := w.Database
			if name == "pooled" {
				database = sandbox.Pooled(t, database)
			}
			proxy, database := through(t, database)
			proxy.OnPg(sandbox.CloseIdle(idleTimeout))

			cfg := r.Config
			cfg.DatabaseURL = database
			cfg.Wait = harness.Limit
			slow := sync.OnceFunc(func() { w.Exec(`SELECT pg_sleep($1)`, idleTimeout.Seconds()+2) })
			began := time.Now()
			cfg.Progress = func(string, uint64, uint64) { slow() }
			report, err := balance.Compare(sandbox.Patient(t), cfg)
			if err != nil {
				t.Fatal(err)
			}
			if report.Count(balance.Missing) != 2 || report.Count(balance.Stored) != 1 || time.Since(began) < idleTimeout {
				t.Errorf("after %s: %v", time.Since(began), report.Counts)
			}
		})
	}
}
