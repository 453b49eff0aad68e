package checkup

import (
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/slot"
)

// A status fits a terminal of 80 columns but for the lines to type, which are never broken; a pipe gets whole lines and
// no colours.
func TestStatusOutputStyles(t *testing.T) {
	t.Parallel()
	number := func(n int64) *int64 { return &n }
	seconds, rate, reason := 46_800.0, 5e3, "publish to outbox.order.created: maximum messages exceeded (10077)"
	now := time.Now()
	r := &StatusReport{
		Slot: &SlotReport{RetainedBytes: number(606 << 10), WALBytesPerSecond: &rate, LostInSeconds: &seconds},
		Lag:  lagReport{Bytes: number(571 << 10)},
		LastFailure: &monitor.Failure{
			Message: "publishing is paused, trying again", Reason: &reason, First: now.Add(-time.Hour),
			Last: now, Times: 7,
		},
		LastError: &monitor.Failure{Message: "event skipped as told: it will not be in the stream", First: now, Last: now, Times: 1},
		Verdict:   VerdictBroken,
	}
	r.Reasons.Add(finding.Unknown, "pending", finding.PendingUnknown,
		"CREATE INDEX CONCURRENTLY ON \"public\".\"a table with a long name, as they come\" (created_at);", "only the relay itself knows")
	r.Reasons.Add(finding.Fail, "leader", finding.LeaderNotReady, "make room", "the leader is not ready: waiting for 8s: %s", reason)
	r.Reasons = diagnosis.Diagnose(r.Reasons)
	text := func(p human.OutputStyle) string {
		var b strings.Builder
		if err := PrintStatus(&b, p, servers.Config{Slot: slot.Config{Slot: "outbox_relay"}}, r,
			&slot.State{Slot: &slot.Slot{}}); err != nil {
			t.Fatal(err)
		}
		return b.String()
	}
	whole := text(human.OutputStyle{})
	for _, want := range []string{"BROKEN\n", "last error", "(7 times in 1 h)", "waiting for 8s: " + reason + "\n", "make room\n  ?    "} {
		if !strings.Contains(whole, want) {
			t.Errorf("%q is missing in\n%s", want, whole)
		}
	}
	for line := range strings.Lines(text(human.OutputStyle{Width: 80})) {
		if utf8.RuneCountInString(line) > 80+len("\n") && !strings.Contains(line, "CREATE INDEX") {
			t.Errorf("sticks out: %s", line)
		}
	}
	r.LastError = new(*r.LastFailure)
	r.LastError.Reason = new(reason) // decoded from JSON, the two share no pointer
	if got := text(human.OutputStyle{}); strings.Count(got, r.LastError.Message) != 1 {
		t.Errorf("want the failure once:\n%s", got)
	}
	coloured := text(human.OutputStyle{Coloured: true})
	if !strings.Contains(coloured, "\x1b[1;31mBROKEN\x1b[0m") || strings.Contains(whole, "\x1b") {
		t.Errorf("%q", coloured)
	}
}

func TestVerdictStaysWholeOnANarrowTerminal(t *testing.T) {
	t.Parallel()
	now := time.Now()
	r := &StatusReport{Verdict: VerdictBroken, Slot: &SlotReport{}, Leader: &LeaderReport{
		PID: 4711, Address: new("10.120.130.140"), Since: new(now.Add(-3 * time.Hour)), URL: new("u"), State: new("publishing"),
	}}
	r.Reasons.Add(finding.Fail, "audit", finding.EventsMissing,
		"if one has just ended, the last line of its log says why; relay doctor checks the pending rows", "events are missing")
	var b strings.Builder
	config := servers.Config{Slot: slot.Config{Slot: "outbox_relay"}}
	if err := PrintStatus(&b, human.OutputStyle{Width: 80}, config, r, &slot.State{At: now}); err != nil {
		t.Fatal(err)
	}
	first, _, _ := strings.Cut(b.String(), "\n")
	if !strings.HasSuffix(first, " BROKEN") || !strings.Contains(b.String(), "walsender 4711") || !(human.OutputStyle{Width: 80}).Holds(b.String()) {
		t.Error(b.String())
	}
}
