package test

import (
	"github.com/relay/relay/test/harness"
)

// answer returns what a command prints, whatever its exit code.
func answer(w *harness.World, command ...string) string {
	_, stdout, stderr := w.Do(command...)
	return stdout + stderr
}
