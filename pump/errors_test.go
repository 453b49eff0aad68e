package pump

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// One command makes all that is missing.
func TestUnfitFix(t *testing.T) {
	t.Parallel()
	table, err := outbox.ParseTable("public.outbox")
	if err != nil {
		t.Fatal(err)
	}
	relay := New(Config{Slot: slot.Config{Slot: "s", Publication: "p", Tables: []outbox.Table{table}}}, nil, slog.New(slog.DiscardHandler))
	err = relay.applyInspection(slot.State{WALLevel: "logical"}) // of an empty database
	fix := finding.Fix(err)
	for line := range strings.Lines(fix) {
		if strings.TrimSpace(line) != "relay setup --slot s --publication p" {
			t.Errorf("%s", line)
		}
	}
	if !final(err) {
		t.Error("the error is not final")
	}
}

// What can pass while the server runs does not end a relay. Beside it, what stays still does.
func TestServerFaultsThatPass(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		codes       []finding.Code
		established bool
		final       bool
	}{
		{codes: []finding.Code{finding.SynchronousStandby, finding.InRecovery}},
		{codes: []finding.Code{finding.WALLevel}, final: true},
		{codes: []finding.Code{finding.SynchronousStandby, finding.WALLevel}, final: true},
		{codes: []finding.Code{finding.WALLevel}, established: true},
	} {
		var found finding.List
		for _, code := range c.codes {
			found.Add(finding.Fail, "server", code, "", "a fault")
		}
		p := &Pump{established: c.established}
		if err := p.serverError(found); err == nil || final(err) != c.final {
			t.Errorf("%v, established %v: %v", c.codes, c.established, err)
		}
	}
}
