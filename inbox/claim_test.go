package inbox

import (
	"errors"
	"testing"
	"time"

	"github.com/relay/relay/outbox"
)

// fromSlot gives an event the position of a slot in a cluster.
func fromSlot(d *delivery, slot, system string) *delivery {
	origin := outbox.Origin{Slot: slot, System: system}
	d.Header.Set(outbox.HeaderPosition, outbox.FormatPosition(origin, outbox.Position{CommitLSN: 1}))
	d.readHeaders()
	return d
}

// A wrong last number would make a dead letter of the next event, or let it overtake a missing one. So only the fresh
// and numbered events of a batch raise it, to their highest number.
func TestLastNumbersAfterABatch(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{})
	event := func(id, aggregate string, number int64) *delivery {
		return &delivery{Message: Message{ID: id, AggregateID: aggregate, Sequence: number}}
	}
	const numbers = `(SELECT concat_ws(':', aggregate_id, previous, sequence, processed_at > now() - interval '1 day')
		AS event_id FROM inbox_sequences) s`
	for name, c := range map[string]struct {
		batch []*delivery
		want  string // each aggregate with its former and its last number, and whether Prune would keep it
	}{
		"highest number":       {[]*delivery{event("x", "a0", 4), event("y", "a0", 3)}, "a0:2:4:t"},
		"two aggregates":       {[]*delivery{event("x", "a1", 7), event("y", "a0", 3)}, "a0:2:3:t a1:0:7:t"},
		"first without number": {[]*delivery{event("x", "a1", 0), event("y", "a0", 3)}, "a0:2:3:t"},
		"without aggregate":    {[]*delivery{event("x", "a0", 3), event("y", "", 9)}, "a0:2:3:t"},
		"duplicate":            {[]*delivery{event("done", "a0", 9)}, "a0:0:2:f"},
		"beside a duplicate":   {[]*delivery{event("done", "a0", 9), event("x", "a0", 3)}, "a0:2:3:t"},
		"an id twice":          {[]*delivery{event("x", "a0", 3), event("x", "a0", 9)}, "a0:2:3:t"},
	} {
		m.startOver()
		m.must(r.process(t.Context(), []*delivery{event("done", "a0", 2)}))
		m.age(48 * time.Hour)
		m.must(r.process(t.Context(), c.batch))
		if got := m.idsIn(numbers); got != c.want {
			t.Errorf("%s: the numbers are %q, want %q", name, got, c.want)
		}
	}
}

// An event with a processed id is dropped as a duplicate unless both source and event differ. That holds alone, beside
// an event that needs no fingerprint, behind another duplicate, and in one batch with the first event.
func TestCollisionOnEachPath(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.heldServer(Config{})
	event := func(id, aggregate, payload, slot, system string) *delivery {
		d := fromSlot(&delivery{Message: Message{Header: m.message(id, aggregate, 0).Header}}, slot, system)
		d.Data = []byte(payload)
		return d
	}
	first := event("1", "a", "bc", "orders", "7")
	uuid := event("0192f3a1-7c0e-7b1c-9d4e-000000000001", "u", "", "orders", "7")
	duplicate := event("0", "d", "", "orders", "7")
	for name, c := range map[string]struct {
		second   *delivery
		collides bool
	}{
		"same source":       {event("1", "a", "other", "orders", "7"), false},
		"same event":        {event("1", "a", "bc", "billing", "7"), false},
		"not from a relay":  {&delivery{Message: Message{ID: "1"}}, false},
		"another payload":   {event("1", "a", "other", "billing", "7"), true},
		"another aggregate": {event("1", "other", "bc", "billing", "7"), true},
		"another boundary":  {event("1", "ab", "c", "billing", "7"), true},
		"another cluster":   {event("1", "a", "other", "orders", "8"), true},
	} {
		for _, batches := range [][2][]*delivery{
			{{first}, {c.second}},
			{{uuid, first}, {uuid, c.second}},
			{{duplicate, first}, {duplicate, c.second}},
			{{duplicate}, {first, c.second}},
		} {
			m.startOver()
			m.must(r.process(t.Context(), batches[0]))
			err := r.process(t.Context(), batches[1])
			if errors.As(err, new(*collisionError)) != c.collides || (err != nil) != c.collides {
				t.Errorf("%s: after %q, %q return %v", name, joined(batches[0]), joined(batches[1]), err)
			}
		}
	}

	m.startOver()
	m.exec(claim, m.name, "1") // as Once does, without a fingerprint
	m.must(r.process(t.Context(), []*delivery{first}))
	m.expectRows("effects", 0)
}

// An event that is set aside under another id than its own has one dead letter and one effect, however often it is
// delivered. A takeover finds its record, and does not take it for the record of the next such event.
func TestSubstituteIDIsClaimed(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	r := m.session(Config{})
	other := fromSlot(m.event(0, 1), "orders", "7")
	other.Data = []byte("another event")
	m.must(r.process(t.Context(), []*delivery{other}))
	withID := func(i int, id string) *delivery {
		d := m.event(i, 1)
		d.ID = id
		return d
	}
	events := []*delivery{fromSlot(m.event(0, 1), "billing", "7"), withID(1, ""), withID(2, ""), withID(3, "\xff")}
	for i, d := range events {
		for _, want := range []Outcome{DeadLettered, Duplicate} {
			recorded, err := r.recorded(t.Context(), []*delivery{d})
			if err != nil || (len(recorded) == 1) != (want == Duplicate) {
				t.Errorf("event %d, before it is %s: the records are %v: %v", i, want, recorded, err)
			}
			if outcome, err := r.bury(t.Context(), d, ErrPermanent); err != nil || outcome != want {
				t.Errorf("event %d: bury returns %s and %v, want %s", i, outcome, err, want)
			}
			for _, dead := range m.dead() {
				m.must(Retry(t.Context(), m.pool, m.name, dead.ID, effect))
			}
		}
	}
	m.expectRows("effects", 1+len(events))
}

// Only a repaired event that is known to precede the start is discarded, and its number still counts.
func TestWhichEventsOfABatchAreHistory(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	start := time.Now()
	before := start.Add(-time.Second)
	for name, c := range map[string]struct {
		served    *served
		committed time.Time
		repaired  string
		discarded string
	}{
		"history":      {&served{historyEnd: start}, before, "true", "e1"},
		"at the start": {&served{historyEnd: start}, start, "true", ""},
		"unknown time": {&served{historyEnd: start}, time.Time{}, "true", ""},
		"not repaired": {&served{historyEnd: start}, before, "", ""},
		"no start":     {&served{}, before, "true", ""},
		"under Run":    {nil, before, "true", ""},
	} {
		m.startOver()
		r := m.heldServer(Config{OnGap: GapFail})
		r.served = c.served
		events := m.events(3, 1)
		events[1].CommittedAt = c.committed
		events[1].Header.Set(outbox.HeaderRepaired, c.repaired)
		m.must(r.process(t.Context(), events[:1]))
		m.must(r.process(t.Context(), events[1:]))
		if got := m.idsIn("inbox_discarded"); got != c.discarded || (m.idsIn("effects") == "e0 e2") != (got != "") {
			t.Errorf("%s: %q are discarded, and %q have effects", name, got, m.idsIn("effects"))
		}
	}
}
