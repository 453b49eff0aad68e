package commands

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

const abandonsAll = "to abandon all of them, whether or not they match --only"

func TestRepairDoesNotAdviseItselfForRowsThatOnlyLeavesOut(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newBareWorld(t, sandbox.Database(t), sandbox.JetStream(t).URL())
	w.must("outbox create")
	w.exec("INSERT INTO outbox (topic, payload) VALUES ('first', '{}'), ('second', '{}')") // before the slot
	w.must("setup")

	got := w.must("repair --yes --where true --only topic='first'")
	shows(t, got, "1 row is from before", "run the same command with --where true and without --only", abandonsAll)
	omits(t, got, "relay repair --where")
	omits(t, got, checkOfConsumers) // the stream has never had these events
	omits(t, w.must("repair --yes --where true"), "from before relay's service, and retention")
	shows(t, w.must("tail --no-follow"), ".first", ".second")
}

func TestRepairDoesNotAdviseItselfForUnknownEventsThatOnlyLeavesOut(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	// The stream's limit removes all events but the last, and no receipt is left to show that they were stored.
	limited, err := w.js().Stream(t.Context(), w.stream)
	if err != nil {
		t.Fatal(err)
	}
	config := limited.CachedInfo().Config
	config.MaxMsgs = 1
	config.Discard = jetstream.DiscardOld
	if _, err := w.js().UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	w.deliver("first")
	w.deliver("second")
	w.script("DROP SCHEMA relay_state CASCADE; COMMENT ON PUBLICATION outbox_relay IS NULL")
	w.startRelay()

	got := relay(t, w.env, "repair --yes --only false")
	shows(t, got, "unknown and earlier events remain", "to send those that match --only", abandonsAll)
	got = relay(t, w.env, "", append(shellArguments(t, printed(t, got, "relay repair --where true")), "--yes")...)
	shows(t, got, "unknown and earlier events remain", "without --only", abandonsAll)
	omits(t, got, "relay repair --where")
}
