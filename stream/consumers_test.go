package stream

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
)

// outboxStream returns a connection to a new stream OUTBOX with so many messages on outbox.a and outbox.b in turns.
func outboxStream(t *testing.T, messages int) (*nats.Conn, jetstream.Stream) {
	t.Helper()
	nc := dial(t, ConnConfig{URL: sandbox.NATSServer(t, &server.Options{JetStream: true}).ClientURL()})
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	s, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}})
	if err != nil {
		t.Fatal(err)
	}
	for i := range messages {
		if _, err := js.Publish(t.Context(), "outbox."+string(rune('a'+i%2)), fmt.Append(nil, i)); err != nil {
			t.Fatal(err)
		}
	}
	return nc, s
}

// Each consumer tells what waits for it and since when, by its own subjects.
func TestConsumers(t *testing.T) {
	t.Parallel()
	nc, s := outboxStream(t, 6)
	consumer := func(c jetstream.ConsumerConfig) jetstream.Consumer {
		made, err := s.CreateConsumer(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		return made
	}
	consumer(jetstream.ConsumerConfig{Durable: "silent", AckPolicy: jetstream.AckExplicitPolicy, FilterSubjects: []string{"outbox.b", "outbox.c"}})
	consumer(jetstream.ConsumerConfig{Name: "passing", AckPolicy: jetstream.AckExplicitPolicy, InactiveThreshold: time.Minute})
	done := consumer(jetstream.ConsumerConfig{Durable: "done", AckPolicy: jetstream.AckExplicitPolicy})
	batch, err := done.Fetch(6)
	if err != nil {
		t.Fatal(err)
	}
	for m := range batch.Messages() {
		if err := m.DoubleAck(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	v := NewViewer(nc, "", "OUTBOX")
	view, err := v.Look(t.Context(), 4)
	if err != nil || view.Unknown != nil || len(view.Consumers) != 2 {
		t.Fatalf("%+v, %v", view, err)
	}
	second, err := (&Reader{Conn: nc, Stream: view.State, Subjects: ">"}).At(t.Context(), 2)
	if err != nil {
		t.Fatal(err)
	}
	if c := view.Consumers[0]; c.Name != "silent" || c.Behind != 3 || !c.Since.Equal(second.StoredAt) || c.Asked || !c.LastAck.IsZero() || c.Still() <= 0 {
		t.Errorf("%+v, the oldest is of %s", c, second.StoredAt)
	}
	if c := view.Consumers[1]; c.Name != "done" || c.Behind != 0 || c.LastAck.IsZero() || c.Still() != 0 {
		t.Errorf("%+v", c)
	}
	if n := view.Newest; len(n) != 4 || n[0].Sequence != 6 || n[3].Sequence != 3 || string(n[0].Payload) != "5" {
		t.Errorf("%+v", n)
	}
	if _, err := nc.Request("outbox.a", []byte("next"), 5*time.Second); err != nil {
		t.Fatal(err)
	}
	if view, err = v.Look(t.Context(), 4); err != nil || len(view.Newest) != 4 || view.Newest[0].Sequence != 7 || view.Newest[3].Sequence != 4 {
		t.Errorf("%+v, %v", view.Newest, err)
	}
}

// A user who may not ask for the consumers sees the rest, and asks only once.
func TestConsumersWithoutPermission(t *testing.T) {
	t.Parallel()
	srv := sandbox.NATSServer(t, &server.Options{JetStream: true, Users: []*server.User{
		{Username: "all", Password: "x"},
		{Username: "few", Password: "x", Permissions: &server.Permissions{Publish: &server.SubjectPermission{
			Allow: []string{"$JS.API.STREAM.INFO.OUTBOX", "$JS.API.STREAM.MSG.GET.OUTBOX"},
		}}},
	}})
	if _, _, _, err := Create(t.Context(), dial(t, ConnConfig{URL: srv.ClientURL(), User: "all", Password: "x"}), "", Options{Name: "OUTBOX", SubjectTemplate: "outbox.{topic}"}); err != nil {
		t.Fatal(err)
	}
	v := NewViewer(dial(t, ConnConfig{URL: srv.ClientURL(), User: "few", Password: "x"}), "", "OUTBOX")
	for range 2 {
		if view, err := v.Look(t.Context(), 4); err != nil || view.Name != "OUTBOX" || !errors.Is(view.Unknown, ErrNoPermission) {
			t.Fatalf("%+v, %v", view, err)
		}
	}
}

func TestJudgeConsumers(t *testing.T) {
	t.Parallel()
	now := time.Now()
	ago := func(d time.Duration) time.Time { return now.Add(-d) }
	for name, test := range map[string]struct {
		c    Consumer
		says string // "" for no finding
	}{
		"nothing waits":       {Consumer{LastAck: ago(time.Hour)}, ""},
		"a message has come":  {Consumer{Behind: 1, Since: ago(time.Second), LastAck: ago(time.Hour)}, ""},
		"far behind, and on":  {Consumer{Behind: 1e6, Since: ago(time.Hour), LastAck: ago(time.Second), Asked: true}, ""},
		"nobody asks":         {Consumer{Behind: 2, Since: ago(time.Hour)}, "for 1 h, and 2 messages wait: no process asks for them"},
		"its handler hangs":   {Consumer{Behind: 1, Since: ago(time.Hour), LastAck: ago(10 * time.Minute), Asked: true}, "for 10 m, and 1 message waits: its processes"},
		"somebody stopped it": {Consumer{Behind: 1, Since: ago(time.Hour), Paused: true}, "it is paused"},
	} {
		test.c.Name, test.c.At = "billing", now
		l := JudgeConsumers("OUTBOX", []Consumer{test.c}, StuckAfter, finding.Warn)
		if (test.says == "") != (len(l) == 0) || len(l) > 0 && !strings.Contains(l[0].Text, test.says) {
			t.Errorf("%s: %+v, want %q", name, l, test.says)
		}
	}
}

// A service in Python or TypeScript has no pull request while its handler runs.
func TestHangingServiceIsNotTakenForAStoppedOne(t *testing.T) {
	t.Parallel()
	nc, s := outboxStream(t, 0)
	header := nats.Header{"Nats-Msg-Id": {"e1"}, "Relay-Aggregate-Id": {"order-7"}}
	if _, err := nc.RequestMsg(&nats.Msg{Subject: "outbox.a", Header: header}, sandbox.Patience); err != nil {
		t.Fatal(err)
	}
	consumer, err := s.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "shipping", MaxAckPending: 1})
	if err != nil {
		t.Fatal(err)
	}
	expect := func(later time.Duration, want string) {
		t.Helper()
		view, err := NewViewer(nc, "", "OUTBOX").Look(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		view.Consumers[0].At = view.Consumers[0].At.Add(later)
		if l := JudgeConsumers("OUTBOX", view.Consumers, 0, finding.Warn); len(l) != 1 || !strings.HasSuffix(l[0].Text, want) {
			t.Errorf("after %s: %+v, want %q", later, l, want)
		}
	}
	expect(0, "no process asks for them")
	if _, err := consumer.Next(); err != nil {
		t.Fatal(err)
	}
	const oldest = `; the oldest is event "e1" of aggregate "order-7"`
	expect(31*time.Second, "ago, and has not acked it"+oldest)
	expect(StuckAfter, "no process asks for them"+oldest)
}

// The viewer's connection lasts as long as Prometheus scrapes, so it must notice a permission that is granted later.
func TestViewerAsksAgainAfterARefusal(t *testing.T) {
	t.Parallel()
	user := func(denied string) []*server.User {
		permissions := &server.Permissions{Publish: &server.SubjectPermission{Deny: []string{denied}}}
		return []*server.User{{Username: "relay", Password: "x", Permissions: permissions}}
	}
	options := &server.Options{JetStream: true, Users: user("$JS.API.CONSUMER.LIST.OUTBOX")}
	srv := sandbox.NATSServer(t, options)
	nc := dial(t, ConnConfig{URL: srv.ClientURL(), User: "relay", Password: "x"})
	if _, _, _, err := Create(t.Context(), nc, "", Options{Name: "OUTBOX", SubjectTemplate: "outbox.{topic}"}); err != nil {
		t.Fatal(err)
	}
	v := NewViewer(nc, "", "OUTBOX")
	expect := func(when string, want error) {
		t.Helper()
		if view, err := v.Look(t.Context(), 0); err != nil || !errors.Is(view.Unknown, want) {
			t.Fatalf("%s: %v, %v", when, view.Unknown, err)
		}
	}
	expect("at first", ErrNoPermission)
	v.refusedAt = v.refusedAt.Add(-refusalLasts)
	expect("later", ErrNoPermission)

	granted := options.Clone()
	granted.Users = user("other")
	if err := srv.ReloadOptions(granted); err != nil {
		t.Fatal(err)
	}
	v.refusedAt = time.Now().Add(time.Hour) // however long the reload has taken
	expect("soon after a refusal", ErrNoPermission)
	v.refusedAt = time.Now().Add(-refusalLasts)
	expect("with the permission", nil)
}
