package delivery

import (
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// The NATS user may not publish to the subject of one event. NATS reports the refusal on the connection, not as an
// answer to the message. Relay waits for the permission.
func TestRelayWaitsForPermissionOnSubject(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const user, password = "relay", "pw-of-the-user"
	var options *server.Options
	deny := func(o *server.Options, subjects ...string) *server.Options {
		o = o.Clone()
		o.Users = []*server.User{{Username: user, Password: password, Permissions: &server.Permissions{
			Publish: &server.SubjectPermission{Deny: subjects},
		}}}
		return o
	}
	broker, err := sandbox.StartNATS(t.Context(), sandbox.NATSConfig{Configure: func(o *server.Options) {
		options = o.Clone()
		o.Users = deny(o, "*.secret.>").Users
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = broker.Close() })
	w := harness.New(t, harness.Config{
		NATSURL: "nats://" + user + ":" + password + "@" + broker.Addr(), NATSAddr: broker.Addr(), Stream: harness.Window100ms,
	})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	fixture.Insert(w, 1, 2)
	w.WaitCount(2)
	w.WaitConfirmed()
	insertTopic(w, 3, "secret.x")
	watch.Limit(walLSN(w))
	fixture.Insert(w, 4, 5)
	waitPause(t, relay, "no permission", func(p pause) bool { return p.code == "permission" && p.attempt >= 3 })
	expectCode(t, pauses(t, relay), "permission", w.Subject("secret.x"))
	expectWaits(t, relay, w.Subject("secret.x"))
	w.ExpectIDs(fixture.EventIDs(1, 2))
	if strings.Contains(relay.Log(), password) {
		t.Error("the log shows the password")
	}
	watch.Limit(0)
	if err := broker.Server().ReloadOptions(deny(options)); err != nil {
		t.Fatal(err)
	}
	w.ExpectIDs(fixture.EventIDs(1, 5))
	goesOn(t, w, relay)
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}

// A stream with no_ack never acks a message. Relay counts no event as stored, and waits until the setting is changed.
func TestRelayWaitsWhileStreamSendsNoAcks(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) {
		harness.Window100ms(c)
		c.NoAck = true
	}})
	watch := w.Watch()
	defer watch.Stop()
	fixture.Insert(w, 1, 3)
	watch.Limit(w.ConfirmedLSN() + 1)
	relay := w.Start("--ack-timeout=1s")
	leavesSlot(t, relay, "no_ack")
	expectReason(t, w, "broken", "stream_no_ack")
	if n := w.Count(); n != 0 {
		t.Errorf("%d messages were sent", n)
	}
	watch.Limit(0)
	harness.Reconfigure(t, w, func(c *jetstream.StreamConfig) { c.NoAck = false })
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()

	harness.Reconfigure(t, w, func(c *jetstream.StreamConfig) { c.NoAck = true })
	n := len(pauses(t, relay))
	fixture.Insert(w, 4, 6)
	waitPause(t, relay, "no_ack again", func(p pause) bool {
		return len(pauses(t, relay)) > n && p.attempt >= 2 && strings.Contains(p.reason, "no_ack")
	})
	harness.Reconfigure(t, w, func(c *jetstream.StreamConfig) { c.NoAck = false })
	w.ExpectIDs(fixture.EventIDs(1, 6))
	expectPaced(t, pauses(t, relay))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if n := harness.Lines(relay.Log(), "msg=leading"); n != 1 { // not oneHolder: relay status held the slot, too
		t.Errorf("%d sessions", n)
	}
}

// Another program answers on the stream's subjects before the stream does. Relay does not mistake these answers for
// acks.
func TestAnswersOfAnotherProgramAreNoAcks(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	halt := answers(t, w, w.Subjects(), "not an acknowledgement")
	relay := w.Start()
	harness.Leads(t, relay)
	fixture.InsertAtOnce(w, 1, 5)
	waitPause(t, relay, "another one answers", func(p pause) bool { return p.code == "answer" })
	w.ExpectIDs(fixture.EventIDs(1, 5)) // the stream stores all the same: each try stores one and reads it back
	halt()
	fixture.Insert(w, 6, 10)
	w.ExpectIDs(fixture.EventIDs(1, 10))
	expectPaced(t, pauses(t, relay))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}
