package publisher

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/outbox"
)

func uuidOf(i int) string { return fmt.Sprintf("0190b5a0-0000-7000-8000-%012d", i) }

func series(from, to int) (events []outbox.Event, ids []string) {
	for i := from; i <= to; i++ {
		events = append(events, event(uuidOf(i), pglogrepl.LSN(i*0x100)))
		ids = append(ids, uuidOf(i))
	}
	return events, ids
}

func (d *driver) expect(want []string) {
	d.t.Helper()
	if got := d.ids(); !slices.Equal(got, want) {
		d.t.Fatalf("the stream has %d messages, want %d:\n got %v\nwant %v", len(got), len(want), got, want)
	}
}

func (d *driver) expectCounts(want Counts) {
	d.t.Helper()
	got := d.p.Counts()
	want.Epochs = got.Epochs
	if got != want {
		d.t.Errorf("counts are %+v, want %+v", got, want)
	}
}

func TestPublishesInOrder(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 900)
		d.read(events...)
		d.mustRun()
		d.expect(ids)
		d.expectCounts(Counts{Published: 900})
		if d.p.Counts().Epochs != 1 {
			t.Errorf("it took %d epochs", d.p.Counts().Epochs)
		}
	})
}

// A relay that yields in an outage may have a full window. As a standby it needs none of these events.
func TestIdleHoldsNothing(t *testing.T) {
	t.Parallel()
	p := New(Config{Window: 8}, slog.New(slog.DiscardHandler))
	p.Begin(outbox.Origin{}, func() {})
	events, _ := series(1, 8)
	for i := range events {
		*p.Next() = events[i]
		p.Admit()
	}
	if !p.Full() {
		t.Error("the window is not full")
	}
	p.Idle()
	if n, bytes := p.Pending(); n != 0 || bytes != 0 {
		t.Errorf("%d events of %d bytes are pending", n, bytes)
	}
	for i := range p.window.entries {
		if p.window.entries[i].event.ID != "" {
			t.Errorf("entry %d still has its event", i)
		}
	}
}

func TestMessageForm(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		ev := event(uuidOf(1), 0x1A2B3C8)
		ev.Position.Index = 3
		ev.CommitTime = time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC)
		ev.AggregateID, ev.Sequence = "order-7", "12"
		ev.Headers = []outbox.Header{{Name: "traceparent", Value: "00-x"}, {Name: "x", Value: "1"}, {Name: "x", Value: "2"}}
		plain := event(uuidOf(2), 0x1A2B4C8)
		d.read(ev, plain)
		d.mustRun()

		want := nats.Header{
			"Nats-Msg-Id": {uuidOf(1)}, "Nats-Expected-Last-Sequence": {"0"},
			"Relay-Position":     {"outbox_relay@7412345678901234567 0/1A2B3C8 3"},
			"Relay-Committed-At": {"2026-01-02T03:04:05.000006Z"},
			"Relay-Aggregate-Id": {"order-7"}, "Relay-Sequence": {"12"},
			"traceparent": {"00-x"}, "x": {"1", "2"},
		}
		m, err := d.stream.GetMsg(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		if fmt.Sprint(m.Header) != fmt.Sprint(want) || m.Subject != "s.a" || string(m.Data) != "{}" {
			t.Errorf("message is %s %v %s\nwant headers %v", m.Subject, m.Header, m.Data, want)
		}
		if m, err = d.stream.GetMsg(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		if len(m.Header) != 4 {
			t.Errorf("headers of the event before are left over: %v", m.Header)
		}
	})
}

// nats.go takes a message with a header Status and no payload for a status message of the server.
func TestEmptyEventWithAHeaderStatusReachesAConsumer(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		events, _ := series(1, 3)
		for i := range events {
			events[i].Headers = []outbox.Header{{Name: "Description", Value: "d"}, {Name: "Status", Value: "400"}}
		}
		events[0].Payload = nil
		events[2].Payload = []byte{}
		d.read(events...)
		d.mustRun()

		consumer, err := d.stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c"})
		if err != nil {
			t.Fatal(err)
		}
		for i, name := range []string{"status", "Status", "status"} {
			m, err := consumer.Next(jetstream.FetchContext(t.Context()))
			if err != nil {
				t.Fatalf("event %d: %v", i+1, err)
			}
			h := m.Headers()
			if h.Get(outbox.HeaderMsgID) != events[i].ID || h.Get(name) != "400" || h.Get("Description") != "d" {
				t.Errorf("event %d has the headers %v, want %s", i+1, h, name)
			}
		}
	})
}

// A foreign message among those in flight takes the place of one event, so that the next event fits its place unless
// both are in one batch. Relay loses and doubles nothing, and reports the broken order.
func TestForeignWriterIsReported(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 600)
		for i := 0; i < len(events); i += 60 {
			d.read(events[i : i+60]...)
			if err := d.p.Publish(time.Now()); err != nil {
				t.Fatal(err)
			}
			d.foreign("")
			d.mustRun()
		}
		var own []string
		for _, id := range d.ids() {
			if id != "" {
				own = append(own, id)
			}
		}
		sorted := slices.Sorted(slices.Values(own))
		if !slices.Equal(sorted, ids) {
			t.Fatalf("the stream has %d of ours, want %d, each once", len(own), len(ids))
		}
		if broken := !slices.Equal(own, ids); broken != (d.p.Counts().Reorders > 0) {
			t.Errorf("the order is broken: %v, reported: %d", broken, d.p.Counts().Reorders)
		} else if broken && d.stream.CachedInfo().Config.AllowBatchPublish {
			t.Error("the order is broken although the events went in batches")
		}
		if d.p.Counts().Foreign == 0 {
			t.Error("no foreign message was counted")
		}
	})
}

// If somebody else has stored a message with an event's id and content, only that event counts as stored.
func TestDuplicateCountsForItsOwnEventOnly(t *testing.T) {
	eachMode(t, func(c *jetstream.StreamConfig) { c.Duplicates = time.Minute }, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 100)
		d.foreign(ids[49])
		d.read(events...)
		d.mustRun()
		got := slices.Sorted(slices.Values(d.ids()))
		if !slices.Equal(got, ids) {
			t.Fatalf("the stream has %d messages, want %d, each id once", len(got), len(ids))
		}
		if c := d.p.Counts(); c.Duplicates != 1 || c.Published+c.Skipped != 99 {
			t.Errorf("counts are %+v", c)
		}
	})
}

func TestStreamFullIsWaitedFor(t *testing.T) {
	eachMode(t, func(c *jetstream.StreamConfig) { c.MaxMsgs, c.Discard = 3, jetstream.DiscardNew }, func(t *testing.T, d *driver) {
		d.begin(0)
		events, ids := series(1, 6)
		d.read(events...)
		now := time.Now()
		var end *EpochError
		for !errors.As(d.p.Collect(now), &end) {
			if err := d.p.Publish(now); err != nil {
				t.Fatal(err)
			}
			if d.p.WakeWhen() {
				<-d.awake
			}
		}
		if !end.full() || d.p.Stored() != 3 {
			t.Fatalf("%d events are stored, want 3; the epoch ended with %v", d.p.Stored(), end)
		}
		cfg := d.stream.CachedInfo().Config
		cfg.MaxMsgs = 100
		if _, err := d.js.UpdateStream(t.Context(), cfg); err != nil {
			t.Fatal(err)
		}
		d.mustRun()
		d.expect(ids)
	})
}

// A repair, or any other publisher, has stored a message while relay was idle.
func TestForeignMessageDuringAPauseKeepsOrder(t *testing.T) {
	eachMode(t, nil, func(t *testing.T, d *driver) {
		before := d.warm()
		d.foreign("repaired")
		d.pause()
		events, ids := series(warmUp+1, warmUp+5)
		d.read(events...)
		d.mustRun()
		d.expect(slices.Concat(before, []string{"repaired"}, ids))
	})
}

func TestLimitPerSubjectIsNoBrokenOrder(t *testing.T) {
	eachMode(t, func(s *jetstream.StreamConfig) { longWindow(s); s.MaxMsgsPerSubject = 5 }, func(t *testing.T, d *driver) {
		events, ids := series(1, 10)
		events[0].Subject = "s.kept"
		for range 2 {
			d.begin(0)
			d.read(events...)
			d.mustRun()
		}
		d.expect(slices.Delete(ids, 1, 5))
		d.expectCounts(Counts{Published: 10, Skipped: 6, Duplicates: 4})
	})
}
