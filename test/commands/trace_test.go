package commands

import (
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
)

const tracedID = "0192f3a1-7c0e-7b1c-9d4e-000000000001"

// A consumer can be done with an event because it has set it aside. trace tells that, with the line that asks for a
// retry.
func TestTraceTellsOfDeadEvents(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	w.exec(inbox.DDL())
	_, page := w.startRelay()
	w.exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'order.created', '{}')`, tracedID)
	waitPage(t, page, tracedID)
	for _, name := range []string{"billing", "shipping"} {
		consumer, err := w.js().CreateConsumer(t.Context(), w.stream, jetstream.ConsumerConfig{Durable: name, AckPolicy: jetstream.AckExplicitPolicy})
		if err != nil {
			t.Fatal(err)
		}
		msg, err := consumer.Next()
		if err == nil {
			err = msg.DoubleAck(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	w.exec(`INSERT INTO inbox_dead VALUES ('billing', $1, 'S', 1, 'x', '{}', '', E'no such customer\nits stack', 20, '2026-01-02T15:04:05Z')`, tracedID)
	if got := w.must("trace " + tracedID); strings.Contains(got.stdout, "dead since") || !strings.Contains(got.stdout, "billing: acked") {
		t.Errorf("without --inbox-url: %+v", got)
	}
	if got := w.must("trace --inbox-url " + w.database + " " + tracedID); !strings.Contains(got.stdout, "--inbox-url URL --event") {
		t.Errorf("a line to paste has no password, and a place for it: %+v", got)
	}
	w.env = append(w.env, "RELAY_INBOX_URL="+w.database)
	got := w.must("trace " + tracedID)
	for _, want := range []string{"billing: dead since 2026-01-02T15:04:05Z, after 20 attempts: no such customer\n", "shipping: acked\n"} {
		if !strings.Contains(got.stdout, want) {
			t.Errorf("%q is missing in %+v", want, got)
		}
	}
	w.must(regexp.MustCompile(`relay (inbox retry .*)  #`).FindStringSubmatch(got.stdout)[1])
	if got := w.must("trace --json " + tracedID); !strings.Contains(got.stdout, `"retry_asked": true`) {
		t.Errorf("after the retry: %+v", got)
	}
	away := relay(t, w.env, "trace --inbox-url postgres://127.0.0.1:1/x "+tracedID)
	if away.code != exitFailed || !strings.Contains(away.stdout, "billing: acked") || !strings.Contains(away.stderr, "127.0.0.1:1/x") {
		t.Errorf("without the consumer's database: %+v", away)
	}
}

// JetStream moves a consumer's ack floor past a message that has reached max_deliver, although nobody has acked it.
func TestTraceDoesNotTakeAnAbandonedEventForAcked(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	_, page := w.startRelay()
	w.exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'order.created', '{}'), (gen_random_uuid(), 'order.paid', '{}')`, tracedID)
	waitPage(t, page, tracedID)
	consumer, err := w.js().CreateConsumer(t.Context(), w.stream, jetstream.ConsumerConfig{Durable: "billing", MaxDeliver: 2, MaxAckPending: 1})
	if err != nil {
		t.Fatal(err)
	}
	ack := func(msg jetstream.Msg) error { return msg.DoubleAck(t.Context()) }
	for _, answer := range []func(jetstream.Msg) error{jetstream.Msg.Nak, jetstream.Msg.Nak, ack} {
		msg, err := consumer.Next()
		if err == nil {
			err = answer(msg)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := w.must("trace " + tracedID); !strings.Contains(got.stdout, "billing: acked, or given up after 2 deliveries\n") {
		t.Errorf("%+v", got)
	}
}

// The page tells where an event is with the rights that a relay has, and shows nothing of its payload.
func TestPageTraces(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := newWorld(t)
	role := newRole(t, sandbox.PG(t), "REPLICATION")
	database, err := url.Parse(w.database)
	if err != nil {
		t.Fatal(err)
	}
	database.User = role
	afterwards(t, w.database, `DROP OWNED BY `+role.Username())
	w.env[0] = "DATABASE_URL=" + database.String()
	_, page := w.startRelay()
	w.exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'order.created', '{"secret": 1}')`, tracedID)
	waitPage(t, page, tracedID)
	find := func(id string, texts ...string) {
		t.Helper()
		got := fetch(t, page+"/trace?id="+id)
		for _, want := range texts {
			if !strings.Contains(got, want) || strings.Contains(got, "secret") {
				t.Errorf("%s: want %s\n%s", id, want, got)
			}
		}
	}
	find(tracedID, ">stored<", w.stream+", sequence 1,", "may not read public.outbox", "GRANT SELECT")
	find("0192f3a1-7c0e-7b1c-9d4e-000000000002", ">not known<", "not in "+w.stream)
	w.exec(`GRANT SELECT ON outbox TO ` + role.Username())
	find(tracedID, ">stored<", "in public.outbox, written")
	find("0192f3a1-7c0e-7b1c-9d4e-000000000002", ">not found<", "no row in public.outbox")
	find("order-42", ">not found<", "relay trace order-42 --since 24h")
}

// Until an event's last attempt has failed, only the log of the consumer's service tells what happens to it.
func TestTraceSaysWhereToLookForAnEventInWork(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	_, page := w.startRelay()
	w.exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'order.created', '{}')`, tracedID)
	waitPage(t, page, tracedID)
	b := newBilling(w, w.database, jetstream.ConsumerConfig{Durable: "billing", AckPolicy: jetstream.AckExplicitPolicy})
	const hint = "log of its service"
	omits(t, w.must("trace "+tracedID), hint)
	message, err := b.consumer.Next()
	b.check(err)
	shows(t, w.must("trace "+tracedID), "billing: in work: delivered, and not known to be acked", hint)
	b.check(message.DoubleAck(t.Context()))
	omits(t, w.must("trace "+tracedID), hint)
}
