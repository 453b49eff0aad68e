package commands

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
)

func TestTailNamesItsStreamAndNeedsNoSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.deliver("first")
	env := w.without("RELAY_SLOT")
	got := relay(t, env, "tail --no-follow")
	if !strings.Contains(got.stderr, "stream="+w.stream) || strings.Count(got.stdout, "\n") != 1 {
		t.Errorf("%+v", got)
	}
	omits(t, got, "foreign")
	shows(t, relay(t, env, "tail --no-follow --slot outbox_relay"), "(foreign: of slot "+w.slot)
	got = relay(t, env, "tail --no-follow --json")
	if !strings.Contains(got.stdout, `"foreign":true`) || got.stderr != "" {
		t.Errorf("%+v", got)
	}
}
