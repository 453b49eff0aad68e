package main

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

// TestGuard fails when the relay has become much more expensive. It judges counts and CPU times, which hold on a busy machine.
//
// bench is built anew: the race detector of this test would be most of what is measured.
func TestGuard(t *testing.T) {
	sandbox.Long(t)
	if _, err := sandbox.UsageOf(os.Getpid()); errors.Is(err, errors.ErrUnsupported) {
		t.Skip(err)
	}
	var tables struct {
		Setup, Backlog table
		Drain          figure
	}
	if err := json.Unmarshal(run(t, "go", "run", ".", "--json", "--parts=backlog", "--events=50000", "--rtt=0"), &tables); err != nil {
		t.Fatal(err)
	}
	t.Log(tables)
	if setup := tables.Setup.Caption; !strings.Contains(setup, "fsync=on") || !strings.Contains(setup, "wal_level=logical") {
		t.Errorf("want default durability, and the changed settings: %s", setup)
	}
	plain, encrypted := tables.Backlog.Rows[0].Figures, tables.Backlog.Rows[1].Figures
	if tables.Drain != plain["events/s"] {
		t.Errorf("the deprecated key drain is %v, want %v", tables.Drain, plain["events/s"])
	}
	for _, f := range []struct {
		name       string
		got, limit figure
	}{
		{"relay's share of the CPU", plain["relay µs"] / (plain["relay µs"] + plain["NATS µs"] + plain["walsender µs"]), 0.45},
		{"allocations per event", plain["allocations"], 6},
		{"peak RSS in MiB", plain["peak MiB"], 64},
	} {
		if !(f.got > 0 && f.got <= f.limit) {
			t.Errorf("%s: %.2f, want more than 0 and at most %.2f", f.name, f.got, f.limit)
		}
	}
	// A relay that pauses between TLS records leaves all three processes asleep. Other work on the machine only raises their load,
	// and a slow disk lowers it without TLS, too.
	if load := encrypted["load"]; spentBy(os.Getpid()).queued.known() && load < 0.7 && load < 0.7*plain["load"] {
		t.Errorf("load with TLS: %.2f, want at least 0.7", load)
	}
}

// run returns what a program prints, and fails the test if it cannot.
func run(t *testing.T, program string, args ...string) []byte {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), program, args...).Output()
	if err != nil {
		var text []byte
		if exit := (*exec.ExitError)(nil); errors.As(err, &exit) {
			text = exit.Stderr
		}
		t.Fatalf("%s %v: %v\n%s", program, args, err, text)
	}
	return out
}
