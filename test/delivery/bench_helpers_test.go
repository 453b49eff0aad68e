package delivery

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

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
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags=-s", "-o", path, "../..").CombinedOutput(); err != nil {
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
