package commands

import (
	"errors"
	"testing"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/health/checkup"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Under a confirm delay the slot stands still on purpose. Without the leader's own figures, only rows that wait show a
// stall.
func TestStatusUnderAConfirmDelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	cut := harness.Proxy(t, sandbox.JetStream(t).Addr())
	b, _ := w.startRelay("--confirm-delay=1h", "--drain-timeout=100ms", "--yield-after=1h", "--nats-url=nats://"+cut.Addr())
	b.waitFor(t, b.log, "to=publishing")
	w.insert(1)
	sandbox.WaitFor(t, 20*time.Second, "the event is stored", func() (bool, error) {
		r, got := w.status("--relay=")
		return messages(r) == 1, errors.New(got.stdout)
	})
	for _, limit := range []string{"", "--max-lag-seconds=1"} {
		if r, got := w.status("--relay= " + limit); r.Verdict != checkup.VerdictOK || *r.Lag.Bytes == 0 {
			t.Errorf("nothing waits %s: %s", limit, got.stdout)
		}
	}
	cut.Freeze()
	defer cut.Thaw()
	w.insert(3)
	if r, got := w.status("--relay="); !has(r, finding.NoProgress) {
		t.Errorf("stuck: %s", got.stdout)
	}
}
