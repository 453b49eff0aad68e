package inbox

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// An id that a second source issues for another event is an error, and a retry gives that event its own effect. The same
// event is a duplicate, whichever slot sends it.
func TestSameIDOfTwoSources(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	const uuid = "0192f3a1-7c0e-7b1c-9d4e-000000000001"
	publish := func(id, slot, payload string, second int64) {
		msg, before := m.message(id, "a", 0), m.count()
		msg.Data = []byte(payload)
		msg.Header.Set(outbox.HeaderPosition, outbox.FormatPosition(outbox.Origin{Slot: slot, System: "7"}, outbox.Position{CommitLSN: 1}))
		msg.Header.Set(outbox.HeaderCommittedAt, time.Unix(second, 0).UTC().Format(time.RFC3339Nano))
		if strings.HasSuffix(slot, outbox.RepairSuffix) {
			msg.Header.Set(outbox.HeaderRepaired, "true")
		}
		sandbox.WaitFor(t, limit, "the duplicate window passes", func() (bool, error) {
			_, err := m.js.PublishMsg(t.Context(), msg)
			return m.count() > before, err
		})
	}
	publish("1", "orders", "x", 1)
	publish("1", "orders"+outbox.RepairSuffix, "corrected", 2)
	publish("1", "copy", "x", 1)
	publish("1", "copy"+outbox.RepairSuffix, "x", 2)
	publish("1", "billing", "y", 1)
	publish("1", "stock", "x", 2)
	publish("1", "stock", "x", 2)
	publish(uuid, "orders", "x", 1)
	publish(uuid, "billing", "y", 2)
	m.start(Config{Batch: 10})
	m.settled()
	var ids []string
	for _, dead := range m.dead() {
		if ids = append(ids, dead.ID); !strings.Contains(dead.Reason, "another source has issued the id") {
			t.Errorf("%+v", dead)
		}
		m.must(Retry(t.Context(), m.pool, m.name, dead.ID, effect))
	}
	if got := m.effects(""); !slices.Equal(got, []string{"1", uuid, "1 from billing@7", "1 from stock@7"}) {
		t.Errorf("effects of %q, dead were %q", got, ids)
	}
}

// serialEvent returns the delivery of the event with the id 1, which the stream has just stored.
func (m *consumerWorld) serialEvent(payload string, committed int64) *delivery {
	d := m.event(0, 1)
	d.ID = "1"
	d.Data = []byte(payload)
	d.Position = outbox.FormatPosition(outbox.Origin{Slot: "orders", System: "7"}, outbox.Position{CommitLSN: 1})
	d.CommittedAt = time.Unix(committed, 0)
	d.stored = time.Now()
	return d
}

// The claim of the plain id is that of the event before the reset, so a takeover must look for the substitute.
func TestTakeoverFindsTheRecordOfAReissuedID(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	s := m.session(Config{})
	m.must(s.process(t.Context(), []*delivery{m.serialEvent("before", 1)}))
	isRecorded := func(d *delivery) bool {
		outcomes, err := s.recorded(t.Context(), []*delivery{d})
		m.must(err)
		return len(outcomes) > 0
	}
	if isRecorded(m.serialEvent("after", 2)) {
		t.Fatal("the takeover would ack an event that has only the claim of another")
	}
	_, err := s.bury(t.Context(), m.serialEvent("after", 2), ErrPermanent)
	m.must(err)
	if !isRecorded(m.serialEvent("after", 2)) {
		t.Error("the takeover does not find the dead letter's claim")
	}
	if isRecorded(m.serialEvent("after a second reset", 3)) {
		t.Error("the takeover would ack an event that has only the claim of an earlier reset")
	}
}
