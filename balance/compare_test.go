package balance_test

import (
	"encoding/json"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// counts returns the numbers of relay verify that are not zero.
func counts(t *testing.T, w *harness.World, wantCode int, flags ...string) (numbers map[string]int) {
	t.Helper()
	code, out, errs := w.Do(append([]string{"verify", "--json"}, flags...)...)
	var all map[string]any
	if err := json.Unmarshal([]byte(out), &all); err != nil {
		t.Fatalf("exit %d: %v\n%s%s", code, err, out, errs)
	}
	if code != wantCode {
		t.Errorf("exit %d, want %d\n%s%s", code, wantCode, out, errs)
	}
	numbers = map[string]int{}
	for key, value := range all {
		if n, is := value.(float64); is && n > 0 && key != "waiting_wal_bytes" {
			numbers[key] = int(n)
		}
	}
	return numbers
}

func expect(t *testing.T, got, want map[string]int) {
	t.Helper()
	if d := cmp.Diff(want, got); d != "" {
		t.Error(d)
	}
}

const insert = `INSERT INTO outbox (id, topic, payload) SELECT gen_random_uuid(), $2, '{}' FROM generate_series(1, $1::int)`

// Each kind once, in one table and one stream.
func TestVerifyTellsTheKinds(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{NoSlot: true, Stream: func(c *jetstream.StreamConfig) { c.Duplicates = 100 * time.Millisecond }})
	w.Exec(`ALTER TABLE outbox DROP CONSTRAINT relay_can_store`)
	w.Exec(insert, 3, "before")
	w.MustDo("slot", "create")
	relay := w.Start()
	w.Exec(insert, 10, "x")
	w.WaitCount(10)
	w.WaitConfirmed()
	want := map[string]int{"table_rows": 13, "stored": 10, "earlier": 3}
	got := counts(t, w, 0)
	expect(t, got, want)
	if code := relay.Stop(); code != 0 {
		t.Fatalf("exit %d", code)
	}

	w.Exec(insert, 2, "pending")
	maps.Copy(want, map[string]int{"table_rows": 15, "waiting": 2})
	got = counts(t, w, 1, "--wait=0s")
	expect(t, got, want)

	all := w.Messages()
	again := func(m harness.Message, change func(*nats.Msg)) {
		msg := &nats.Msg{Subject: m.Subject, Data: []byte(m.Body), Header: maps.Clone(m.Header)}
		delete(msg.Header, "Nats-Expected-Last-Sequence")
		change(msg)
		if _, err := w.JS.PublishMsg(t.Context(), msg); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Stream().DeleteMsg(t.Context(), all[2].Sequence); err != nil {
		t.Fatal(err)
	}
	again(all[3], func(m *nats.Msg) { m.Header.Set("Nats-Msg-Id", "an event without a row") }) // and out of order
	w.Exec(`UPDATE outbox SET created_at = clock_timestamp(), payload = '{"the same": "event"}' WHERE id = $1`, all[4].ID)
	w.Exec(insert, 1, "a b")
	w.MustDo("slot", "drop", "--force")
	got = counts(t, w, 3)
	expect(t, got, map[string]int{
		"table_rows": 16, "stored": 9, "earlier": 3, "missing": 3, "removed": 1, "unstorable": 1, "out_of_order": 1, "without_row": 1,
	})
	got = counts(t, w, 0, "--since=2999-01-01")
	expect(t, got, map[string]int{})
}

// Without created_at a comparison is as exact as with it.
func TestVerifyWithoutCreatedAt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{DDL: []string{`CREATE TABLE outbox (id bigserial PRIMARY KEY, topic text, payload bytea)`}})
	w.Exec(`INSERT INTO outbox (topic, payload) SELECT 'x', '\x00ff' FROM generate_series(1, 5)`)
	w.MustDo("slot", "drop", "--force")
	got := counts(t, w, 3)
	expect(t, got, map[string]int{"table_rows": 5, "missing": 5})
	if code, _, errs := w.Do("repair", "--yes", "--only", "id > 2 -- not all"); code != 3 { // two are still missing
		t.Errorf("exit %d, %s", code, errs)
	}
	if got := w.IDs(); !cmp.Equal(got, []string{"3", "4", "5"}) || w.Messages()[0].Body != "\x00\xff" {
		t.Errorf("%v", got)
	}
	if at := w.Messages()[0].Header["Relay-Committed-At"][0]; strings.HasPrefix(at, "1970") {
		t.Errorf("committed at %s", at)
	}
}

// What cannot be compared is an error, and never a verdict.
func TestVerifyRefuses(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{})
	w.Table = "other"
	if code, _, errs := w.Do("verify"); code != 1 || !strings.Contains(errs, "does not exist") {
		t.Errorf("exit %d, %s", code, errs)
	}
}

// --since omits no row of a column without a time zone, although it holds a local time west of UTC.
func TestVerifySince(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{DDL: []string{
		`CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamp DEFAULT now())`,
		`SET timezone = 'America/Los_Angeles'`,
	}})
	w.Start()
	w.Exec(insert, 3, "x")
	w.Exec(`INSERT INTO outbox VALUES (gen_random_uuid(), 'x', '{}', now() - interval '2 days')`)
	w.WaitConfirmed()
	got := counts(t, w, 0, "--since=1h")
	expect(t, got, map[string]int{"table_rows": 3, "stored": 3})
	if out := w.MustDo("outbox", "prune", "--older-than=1h"); !strings.HasPrefix(out, "0 rows") {
		t.Errorf("the events committed just now: %s", out)
	}
}

// Several events have the same id: their payloads tell which of them are stored.
func TestVerifyOneIDForAll(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{
		DDL:    []string{`CREATE TABLE outbox (id int, topic text, payload text, created_at timestamptz DEFAULT now())`},
		Stream: func(c *jetstream.StreamConfig) { c.Duplicates = 100 * time.Millisecond },
	})
	for _, payload := range []string{"a", "b", "c"} {
		w.Exec(`INSERT INTO outbox VALUES (1, 'x', $1)`, payload)
		sandbox.WaitFor(t, harness.Limit, "the stream forgets the id", func() (bool, error) {
			ack, err := w.JS.Publish(t.Context(), w.Subject("x"), []byte(payload), jetstream.WithMsgID("1"))
			return err == nil && !ack.Duplicate, err
		})
	}
	w.MustDo("slot", "drop", "--force")
	w.Exec(`INSERT INTO outbox VALUES (1, 'x', 'never sent')`)
	got := counts(t, w, 3)
	expect(t, got, map[string]int{"table_rows": 4, "stored": 3, "doubled": 2, "id_reused": 1})
}
