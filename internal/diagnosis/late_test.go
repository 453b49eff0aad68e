package diagnosis

import (
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// hungAmongOthers returns the consumers of a real stream with three events. "hung" has acked all but the second, "done"
// has acked all, and "new" was created after the last.
func hungAmongOthers(t *testing.T) map[string]stream.Consumer {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := sandbox.Patient(t)
	nc, err := nats.Connect(sandbox.NATSServer(t, &server.Options{JetStream: true}).ClientURL(), nats.Timeout(sandbox.Patience))
	check(err)
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	check(err)
	s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}})
	check(err)
	create := func(name string) jetstream.Consumer {
		c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: name, AckWait: time.Hour})
		check(err)
		return c
	}
	hung, done := create("hung"), create("done")
	for _, order := range []string{"41", "42", "43"} {
		header := nats.Header{outbox.HeaderMsgID: {"-id " + order}, outbox.HeaderAggregateID: {"order-" + order}}
		_, err := js.PublishMsg(ctx, &nats.Msg{Subject: "outbox.order", Header: header})
		check(err)
		for _, c := range []jetstream.Consumer{hung, done} {
			m, err := c.Next()
			check(err)
			if c == done || order != "42" {
				check(m.DoubleAck(ctx))
			}
		}
	}
	create("new")
	view, err := stream.NewViewer(nc, "", "OUTBOX").Look(ctx, 0)
	check(err)
	check(view.Unknown)
	byName := map[string]stream.Consumer{}
	for _, c := range view.Consumers {
		byName[c.Name] = c
	}
	return byName
}

func TestWait(t *testing.T) {
	t.Parallel()
	all := hungAmongOthers(t)
	if c := all["hung"]; Wait(c) != c.At.Sub(c.Since) || Wait(c) <= c.Still() {
		t.Errorf("a later ack has changed the wait %s: %+v", Wait(c), c)
	}
	if c := all["new"]; Wait(c) != c.At.Sub(c.Created()) || Wait(c) >= c.Still() {
		t.Errorf("the wait %s begins before the consumer's creation: %+v", Wait(c), c)
	}
	if c := all["done"]; Wait(c) != 0 {
		t.Errorf("a wait of %s without a backlog", Wait(c))
	}
}

func TestLate(t *testing.T) {
	t.Parallel()
	hung := hungAmongOthers(t)["hung"]
	faults := func(wait, sinceLastAck time.Duration, stallLimit *time.Duration) finding.List {
		c := hung
		c.At = c.Since.Add(wait)
		c.LastAck = c.At.Add(-sinceLastAck)
		c.Asked = true
		facts := Facts{Stream: &stream.View{Consumers: []stream.Consumer{c}}, StallLimit: stallLimit}
		var l finding.List
		for _, f := range facts.Faults() {
			if f.About == "consumer hung" {
				l = append(l, f)
			}
		}
		return l
	}
	for name, test := range map[string]struct {
		got   finding.List
		code  finding.Code // "" for no finding
		level finding.Level
	}{
		"just in time":            {faults(LateAfter-time.Second, 0, nil), "", finding.OK},
		"late":                    {faults(LateAfter, 0, nil), finding.ConsumerLate, finding.Warn},
		"late, with a limit":      {faults(time.Hour, 0, new(time.Minute)), finding.ConsumerLate, finding.Warn},
		"stalled":                 {faults(time.Hour, time.Hour, nil), finding.ConsumerStuck, finding.Warn},
		"stalled, within a limit": {faults(time.Hour, time.Hour, new(2*time.Hour)), finding.ConsumerLate, finding.Warn},
	} {
		if test.code == "" {
			if len(test.got) > 0 {
				t.Errorf("%s: %+v", name, test.got)
			}
			continue
		}
		if len(test.got) != 1 {
			t.Errorf("%s: want one finding: %+v", name, test.got)
			continue
		}
		if f := test.got[0]; f.Code != test.code || f.Level != test.level || !strings.Contains(f.Text, `aggregate "order-42"`) {
			t.Errorf("%s: %+v", name, f)
		}
	}
	if fix := faults(time.Hour, 0, nil)[0].Fix; !strings.HasSuffix(fix, "\nrelay trace -- '-id 42'") {
		t.Errorf("the fix does not lead to the event: %s", fix)
	}
}
