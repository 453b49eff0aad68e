package test

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Somebody gives a second relay the stream of the first. Every command that looks at the stream says so, and what to do.
func TestSecondRelayInOneStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	first, second := harness.New(t, harness.Config{}), harness.New(t, harness.Config{})
	if err := second.JS.DeleteStream(t.Context(), second.StreamName); err != nil {
		t.Fatal(err)
	}
	second.StreamName = first.StreamName
	const fix = "give each relay a stream and subjects of its own (--stream, --subject)"

	before := first.Start()
	insert(first, 1, 3)
	first.WaitCount(3)
	stopped(t, before)
	says(t, "stream create", second.MustDo("stream", "create"), "slot "+first.Slot+"@", fix)
	says(t, "doctor", strings.Join(strings.Fields(answer(second, "doctor")), " "), "slot "+first.Slot+"@", fix)
	relay := second.Start()
	relay.WaitLog("another relay writes into the stream")
	says(t, "relay run", relay.Log(), "code=stream_foreign_messages", "slot_there="+first.Slot+"@", fix)
	stopped(t, relay)

	same := first.Start()
	insert(first, 4, 4)
	first.WaitCount(4)
	stopped(t, same)
	if log := before.Log() + same.Log(); strings.Contains(log, "another relay") {
		t.Errorf("a relay that is alone complains:\n%s", log)
	}
}
