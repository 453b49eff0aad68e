package delivery

import (
	"context"
	"strings"
	"syscall"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// SIGABRT takes the runtime down the path of a panic. The systemd unit restarts after a signal, but not after exit code 2.
func TestCrashEndsBySignal(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	relay, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{
		Args: w.Args("run", "--listen="), Env: []string{"RELAY_TEST_CHILD=relay"}, // the harness would take the stack trace for a failure
	})
	if err != nil {
		t.Fatal(err)
	}
	defer relay.Close()
	sandbox.WaitFor(t, harness.Limit, "the relay leads", func() (bool, error) { return strings.Contains(relay.Tail(), "leading"), nil })
	if err := relay.Signal(syscall.SIGABRT); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(harness.Limit))
	defer cancel()
	if code, err := relay.Wait(ctx); code != 128+int(syscall.SIGABRT) {
		t.Errorf("exit %d, %v", code, err)
	}
}
