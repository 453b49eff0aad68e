package upgrade

import (
	"os"
	"os/exec"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/releases"
)

// programs are the paths of relay and of testdata/service, built from one version.
type programs struct {
	source         releases.Source
	relay, service string
}

func buildPrograms(t *testing.T, source releases.Source) programs {
	t.Helper()
	return programs{source, source.BuildRelay(t), source.BuildService(t, "service")}
}

// oldWorld has a table and a slot that an old version has made.
func oldWorld(t *testing.T, old string, stream func(*jetstream.StreamConfig)) *harness.World {
	t.Helper()
	w := harness.New(t, harness.Config{ProductionTimeouts: true, DDL: []string{}, NoSlot: true, Stream: stream})
	harness.Output(t, w, old, "outbox", "create")
	harness.Output(t, w, old, "slot", "create")
	return w
}

// startService starts a program that must run until stop interrupts it.
func startService(t *testing.T, program string, args ...string) (stop func()) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	return func() {
		_ = cmd.Process.Signal(os.Interrupt) // Wait tells if it has ended by itself
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s: %v", cmd, err)
		}
	}
}
