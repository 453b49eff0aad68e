package harness

import (
	"os/exec"
	"testing"
)

// Execute runs a program in a folder, and returns its output. The test fails unless it exits with 0.
func Execute(t testing.TB, dir, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}
