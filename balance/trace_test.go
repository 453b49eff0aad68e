package balance_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/balance"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/harness"
)

// traced is an answer of relay trace.
type traced struct {
	State, Reason, Table string
	Message              *struct{ Sequence int }
	Consumers            []struct{ Name, Progress string }
	Findings             []struct{ Code string }
}

// trace asks for an event.
func trace(t *testing.T, w *harness.World, id, state string, code int, flags ...string) (answer traced) {
	t.Helper()
	var got int
	var out, errs string
	// trace gives the slot one second to confirm the end of the WAL. After that it rightly calls a recent row waiting.
	sandbox.WaitFor(t, harness.Limit, "the slot passes "+id, func() (bool, error) {
		got, out, errs = w.Do(append([]string{"trace", id, "--json", "--relay="}, flags...)...)
		answer = traced{}
		if err := json.Unmarshal([]byte(out), &answer); err != nil {
			t.Fatalf("%v: exit %d\n%s%s", err, got, out, errs)
		}
		return answer.State != "waiting" || state == "waiting", errors.New(out)
	})
	if answer.State != state || got != code {
		t.Errorf("%s: exit %d, want %d and %s\n%s%s", id, got, code, state, out, errs)
	}
	return answer
}

// findConfig returns the configuration with which Find searches a world.
func findConfig(t *testing.T, w *harness.World) balance.Config {
	t.Helper()
	subject, err := outbox.ParseTemplate(w.Subject("{topic}"))
	if err != nil {
		t.Fatal(err)
	}
	return balance.Config{Config: servers.Config{
		DatabaseURL: w.Database, NATS: stream.ConnConfig{URL: w.NC.ConnectedUrl()}, Stream: w.StreamName, Subject: subject,
		Slot: slot.Config{
			Slot: w.Slot, Publication: w.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}},
			Layout: outbox.Layout{Subject: subject},
		},
	}}
}

// One event after the other, at each place where an event can be.
func TestTraceTellsThePlaces(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{NoSlot: true})
	w.Exec(`ALTER TABLE outbox DROP CONSTRAINT relay_can_store`)
	add := func(topic string) string {
		id := uuid.Must(uuid.NewV7()).String()
		w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, $2, '{}')`, id, topic)
		return id
	}
	earlier := add("x")
	w.MustDo("slot", "create")
	relay := w.Start()
	ids := []string{add("x"), add("x"), add("x"), add("x")}
	w.WaitCount(4)
	w.WaitConfirmed()
	for _, c := range []jetstream.ConsumerConfig{
		{Durable: "shipping", AckPolicy: jetstream.AckExplicitPolicy},
		{Durable: "other", AckPolicy: jetstream.AckExplicitPolicy, FilterSubject: w.Subject("other")},
		{Durable: "late", AckPolicy: jetstream.AckExplicitPolicy, DeliverPolicy: jetstream.DeliverNewPolicy},
	} {
		consumer, err := w.Stream().CreateConsumer(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		if c.Durable != "shipping" {
			continue
		}
		for _, ack := range []func(jetstream.Msg) error{jetstream.Msg.Ack, jetstream.Msg.InProgress} {
			msg, err := consumer.Next()
			if err == nil {
				err = ack(msg)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		sandbox.WaitFor(t, harness.Limit, "the ack arrives", func() (bool, error) {
			info, err := consumer.Info(t.Context())
			return err == nil && info.AckFloor.Stream == 1, err
		})
	}
	for i, progress := range []string{"done", "in_work", "not_delivered"} {
		got := trace(t, w, strings.ToUpper(ids[i]), "stored", 0) // as another program may write a UUID
		if got.Message == nil || got.Message.Sequence != i+1 || len(got.Consumers) != 3 || got.Table != "public.outbox" {
			t.Fatalf("%+v", got)
		}
		for _, c := range got.Consumers {
			want := map[string]string{"shipping": progress, "other": "other_subject", "late": "began_later"}[c.Name]
			if c.Progress != want {
				t.Errorf("event %d, %s: %s, want %s", i+1, c.Name, c.Progress, want)
			}
		}
	}
	trace(t, w, earlier, "earlier", 3)
	if got := trace(t, w, uuid.NewString(), "unknown", 3); !strings.Contains(got.Reason, "newest") {
		t.Errorf("%+v", got)
	}
	trace(t, w, "no id of this table", "unknown", 3)
	w.Exec(`DELETE FROM outbox WHERE id = $1`, ids[1])
	if got := trace(t, w, ids[1], "stored", 0); got.Table != "" || got.Message.Sequence != 2 {
		t.Errorf("without a row: %+v", got)
	}
	if err := w.Stream().DeleteMsg(t.Context(), 3); err != nil {
		t.Fatal(err)
	}
	trace(t, w, ids[2], "missing", 3)
	w.Exec(`UPDATE outbox SET payload = '{"the same": "event"}' WHERE id = $1`, ids[3])
	trace(t, w, ids[3], "stored", 0)

	// A transaction that took long: its event is far behind those that were written at that time.
	w.Exec(`BEGIN`)
	long := add("x")
	w.Exec(`UPDATE outbox SET created_at = now() - interval '1 hour' WHERE id = $1`, long)
	w.Exec(`COMMIT`)
	w.WaitCount(4)
	trace(t, w, long, "stored", 0)

	if code := relay.Stop(); code != 0 {
		t.Fatalf("exit %d", code)
	}
	if got := trace(t, w, add("x"), "waiting", 1); len(got.Findings) == 0 || got.Findings[0].Code != "no_leader" {
		t.Errorf("nothing says that no relay leads: %+v", got)
	}
	if got := trace(t, w, add("a b"), "unstorable", 3); !strings.Contains(got.Reason, "blank") {
		t.Errorf("%+v", got)
	}
}

// An id of version 7 has the time of the insert, which can be long before the commit.
func TestTraceFindsTheDeletedRowOfALongTransaction(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	w.Start()
	id := fmt.Sprintf("%012x7000", time.Now().Add(-time.Hour).UnixMilli()) + "8000000000000001"
	w.Exec(`INSERT INTO outbox (topic, payload) VALUES ('x', '{}')`)
	w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'x', '{}')`, id)
	w.WaitCount(2)
	w.Exec(`DELETE FROM outbox`)
	if got := trace(t, w, uuid.MustParse(id).String(), "stored", 0); got.Message == nil || got.Message.Sequence != 2 {
		t.Errorf("%+v", got)
	}
}

// Without NATS there is still the row.
func TestTraceWithoutNATS(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ('00000000-0000-7000-8000-000000000001', 'x', '{}')`)
	code, out, errs := w.Do("trace", "00000000-0000-7000-8000-000000000001", "--nats-url=nats://127.0.0.1:1")
	if code != 1 || !strings.Contains(out, "in public.outbox") || !strings.Contains(errs, "127.0.0.1:1") {
		t.Errorf("exit %d\n%s%s", code, out, errs)
	}
}

// The event can be in any of the tables, whatever the type of their ids.
func TestTraceInSeveralTables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{
		Table: "a.outbox", Flags: []string{"--table", "b.outbox"}, DDL: []string{
			`CREATE SCHEMA a`, `CREATE TABLE a.outbox (id uuid PRIMARY KEY, topic text, payload jsonb)`,
			`CREATE SCHEMA b`, `CREATE TABLE b.outbox (id text PRIMARY KEY, topic text, payload jsonb)`,
		},
	})
	w.Start()
	w.Exec(`INSERT INTO b.outbox (id, topic, payload) VALUES ('order-42', 'x', '{}')`)
	w.WaitCount(1)
	if got := trace(t, w, "order-42", "stored", 0); got.Table != "b.outbox" {
		t.Errorf("%+v", got)
	}
}

// What the stream has removed, or has never had, has its reason.
func TestTraceTellsWhyNot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = time.Second, time.Second }})
	w.Exec(`ALTER TABLE outbox DROP CONSTRAINT relay_can_store`)
	relay := w.Start("--on-poison=park")
	parked, old, late := uuid.NewString(), uuid.NewString(), uuid.NewString()
	w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'a b', '{}'), ($2, 'x', '{}')`, parked, old)
	relay.WaitLog("the first event is stored")
	w.WaitConfirmed()
	w.WaitRecorded()
	sandbox.WaitFor(t, harness.Limit, "the message expires", func() (bool, error) { return w.Count() == 0, nil })
	trace(t, w, old, "expired", 3)
	trace(t, w, parked, "unstorable", 3)
	w.Exec(`UPDATE outbox SET topic = 'ab', created_at = now() WHERE id = $1`, parked) // which PostgreSQL does not tell relay
	if got := trace(t, w, parked, "missing", 3); !strings.Contains(got.Reason, "left it out") {
		t.Errorf("%+v", got)
	}
	relay.Stop()
	w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'x', '{}')`, late)
	w.MustDo("slot", "drop", "--force")
	if got := trace(t, w, late, "missing", 3); !strings.Contains(got.Reason, "is gone") {
		t.Errorf("%+v", got)
	}
}

// Where PostgreSQL keeps the times of commits, the event of a long transaction is found without reading all that came before.
func TestFindReadsLittle(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg, err := sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Settings: map[string]string{"track_commit_timestamp": "on"}})
	sandbox.Require(t, err)
	t.Cleanup(func() { _ = pg.Close() })
	w := harness.New(t, harness.Config{Postgres: pg})
	relay := w.Start("--audit-every=0")
	w.Exec(`INSERT INTO outbox (topic, payload) SELECT 'x', '{}' FROM generate_series(1, 50)`)
	w.Exec(`SELECT pg_sleep(0.3)`) // the times of two commits that are closer say little about their order
	id := uuid.NewString()
	w.Exec(`INSERT INTO outbox (id, topic, payload, created_at) VALUES ($1, 'x', '{}', now() - interval '1 hour')`, id)
	w.WaitCount(51)
	cfg := findConfig(t, w)
	cfg.Most = 10
	if found, err := balance.Find(sandbox.Patient(t), cfg, id); err != nil || found.Kind != balance.Stored {
		t.Errorf("%v %+v", err, found)
	}
	// A leader would recreate the ledger, and behind a slot that lags a row without a receipt is only pending.
	relay.Stop()
	sandbox.WaitFor(t, harness.Limit, "the slot is released", func() (bool, error) {
		_, err := w.Conn.Exec(t.Context(), "SELECT pg_drop_replication_slot($1)", w.Slot)
		return err == nil, err
	})
	if err := w.Stream().DeleteMsg(t.Context(), 51); err != nil {
		t.Fatal(err)
	}
	if found, err := balance.Find(sandbox.Patient(t), cfg, id); err != nil || found.Kind != balance.Missing {
		t.Errorf("the receipt tells where to look: %v %+v", err, found)
	}
	w.Exec(`DROP SCHEMA relay_state CASCADE`)
	if found, err := balance.Find(sandbox.Patient(t), cfg, id); !errors.Is(err, balance.ErrMost) || found.Kind != balance.Unknown || found.Table == nil {
		t.Errorf("the message is gone: %v %+v", err, found)
	}
}
