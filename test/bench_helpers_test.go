package test

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// writeWhile has four writers insert 2 000 events a second, each in a transaction of its own, until do returns. It returns the
// 99th percentile of what an insert took.
func writeWhile(b *testing.B, w *harness.World, do func()) time.Duration {
	b.Helper()
	const writers, each = 4, 500 // events a second
	var stop atomic.Bool
	var all sync.WaitGroup
	took := make([][]time.Duration, writers)
	for i := range writers {
		conn, err := pgx.Connect(b.Context(), w.Database)
		if err != nil {
			b.Fatal(err)
		}
		all.Go(func() {
			tick := time.NewTicker(time.Second / each)
			defer tick.Stop()
			for !stop.Load() {
				<-tick.C
				began := time.Now()
				_, err := conn.Exec(b.Context(), `INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'order.created', '{"n": 1}')`)
				if err != nil {
					b.Error(err)
					return
				}
				took[i] = append(took[i], time.Since(began))
			}
			_ = conn.Close(b.Context())
		})
	}
	do()
	stop.Store(true)
	all.Wait()
	sorted := slices.Sorted(slices.Values(slices.Concat(took...)))
	b.Logf("%d inserts, p50 %s, p99 %s, max %s", len(sorted), sorted[len(sorted)/2], sorted[len(sorted)*99/100], sorted[len(sorted)-1])
	return sorted[len(sorted)*99/100]
}

const (
	smallWindow = 8 << 20 // bytes, as --window-bytes
	mib         = 1 << 20
	maxMiB      = 48 + smallWindow/mib // of resident memory, at most
)

// program is the relay as it is built for use: what a test links, and the race detector, would be most of the memory that is
// measured.
func program(t testing.TB) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "relay")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s", "-o", path, "..").CombinedOutput(); err != nil {
		t.Fatalf("build the relay: %v\n%s", err, out)
	}
	return path
}

// startProgram starts a relay with a small window and without the audit's buffers; it is killed at the end of the test.
func startProgram(t testing.TB, w *harness.World, path string, flags ...string) *sandbox.Process {
	t.Helper()
	command := append([]string{"run", "--listen=", "--audit-every=0", "--window-bytes", fmt.Sprint(smallWindow)}, flags...)
	// With little garbage the peak shows what relay retains, whenever the collector runs. test/bench measures the default.
	p, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{Path: path, Args: w.Args(command...), Env: []string{"GOGC=40"}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = p.Close()
		if t.Failed() {
			t.Logf("relay %d:\n%s", p.PID(), p.Tail())
		}
	})
	return p
}
