package delivery

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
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
	fixture.Insert(first, 1, 3)
	first.WaitCount(3)
	harness.Stopped(t, before)
	harness.Says(t, "stream create", second.MustDo("stream", "create"), "slot "+first.Slot+"@", fix)
	harness.Says(t, "doctor", strings.Join(strings.Fields(harness.Answer(second, "doctor")), " "), "slot "+first.Slot+"@", fix)
	relay := second.Start()
	relay.WaitLog("another relay writes into the stream")
	harness.Says(t, "relay run", relay.Log(), "code=stream_foreign_messages", "slot_there="+first.Slot+"@", fix)
	harness.Stopped(t, relay)

	same := first.Start()
	fixture.Insert(first, 4, 4)
	first.WaitCount(4)
	harness.Stopped(t, same)
	if log := before.Log() + same.Log(); strings.Contains(log, "another relay") {
		t.Errorf("a relay that is alone complains:\n%s", log)
	}
}

// Two relays and a busy application share a stream. The second relay's subjects are also the application's.
func TestSharedStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	first := harness.New(t, harness.Config{NoSlot: true, Stream: func(c *jetstream.StreamConfig) { c.AllowAtomicPublish = true }})
	second := harness.New(t, harness.Config{NoSlot: true})
	if err := second.JS.DeleteStream(t.Context(), second.StreamName); err != nil {
		t.Fatal(err)
	}
	second.StreamName = first.StreamName
	relays := []struct {
		*harness.World
		prefix, flag, fence string
		from                int
	}{{first, "one.", "auto", "subject", 1000}, {second, "two.", "none", "none", 2000}}
	subject := func(prefix string) string { return "--subject=" + first.Subject(prefix+"{topic}") }
	defer fixture.Repeat(2*time.Millisecond, func() { _ = first.NC.Publish(first.Subject("two.direct"), nil) })()

	var running []*harness.Relay
	for _, r := range relays {
		r.MustDo("setup", subject(r.prefix), "--fence", r.flag) // later commands find the fence in the stored set-up
		running = append(running, r.Start(subject(r.prefix)))
		fixture.Insert(r.World, r.from, r.from+99)
	}
	for i, r := range relays {
		r.WaitConfirmed()
		var ids []string
		for _, m := range first.Messages() {
			if m.ID != "" && strings.HasPrefix(m.Subject, first.Subject(r.prefix)) {
				ids = append(ids, m.ID)
			}
		}
		if err := harness.Difference(fixture.EventIDs(r.from, r.from+99), ids); err != nil {
			t.Error(err)
		}
		r.MustDo("verify", subject(r.prefix))
		harness.Says(t, "doctor", strings.Join(strings.Fields(r.MustDo("doctor", subject(r.prefix))), " "), "ok fence "+r.fence, "ok writers")
		log := running[i].Log()
		if !strings.Contains(log, "fence="+r.fence) || strings.Contains(log, "is paused") || strings.Contains(log, "stream_foreign") {
			t.Errorf("the log:\n%s", log)
		}
	}
}
