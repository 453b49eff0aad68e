package delivery

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// One bad event holds up no other. The line in the log mends it, and then it arrives once, also if nothing was confirmed
// before a crash.
func TestPark(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Exec(fixture.TakeAnything)
	relay := w.Start(fixture.Parks, "--log-format=json", "--confirm-delay=1h")
	fixture.Insert(w, 1, 2)
	w.Exec(fixture.PoisonSQL, fixture.EventID(3))
	fixture.Insert(w, 4, 5)
	want := append(fixture.EventIDs(1, 2), fixture.EventIDs(4, 5)...)
	w.ExpectIDs(want)
	fixture.ExpectParked(t, w, fixture.EventID(3))
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 5)...)
	told := fixture.AwaitParkedLine(t, relay, fixture.EventID(3))
	if told["level"] != "ERROR" || told["subject"] == nil || told["position"] == nil || !strings.Contains(told["reason"].(string), "blank") {
		t.Fatalf("the log has %v", told)
	}
	line := told["fix"].(string)
	fixture.TypeInto(t, w, strings.Replace(line, "*/ id, topic,", "*/ id, 'order.created',", 1))
	want = append(want, fixture.EventID(3))
	w.ExpectIDs(want)
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 5)...)

	relay.Crash()
	fixture.Aged(t, w)
	relay = w.Start(fixture.Parks, "--audit-every=0") // an audit would take the corrected event off the list
	fixture.Insert(w, 6, 6)
	w.ExpectIDs(append(want, fixture.EventID(6)))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if strings.Contains(relay.Log(), "order broken") {
		t.Error("the order counts as broken")
	}
	for _, command := range []string{"status", "doctor"} { // no relay runs
		_, out, _ := w.Do(command)
		harness.Says(t, command, strings.Join(strings.Fields(out), " "), "parked or skipped", "relay repair")
	}
}

// Half of a large transaction can never be stored, and the relay is killed in between.
func TestPark_LargeTransaction(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Exec(fixture.TakeAnything)
	const n = 2000
	w.Exec(`INSERT INTO outbox (id, topic, payload) SELECT `+fixture.IDSQL+`, CASE i % 2 WHEN 0 THEN 'two words' ELSE 'order.created' END, '{}'
		FROM generate_series(1, $1::int) i`, n)
	var good, bad []string
	for i := 1; i <= n; i += 2 {
		good, bad = append(good, fixture.EventID(i)), append(bad, fixture.EventID(i+1))
	}
	flags := []string{fixture.Parks, "--window=100", "--log-format=json"}
	relay := w.Start(append(flags, "--confirm-delay=1h")...) // it may finish before the kill
	w.WaitCount(n / 8)
	relay.Crash()
	began := time.Now()
	relay = w.Start(flags...)
	w.ExpectIDs(good)
	t.Logf("the rest took %s", time.Since(began))
	fixture.ExpectParked(t, w, bad...)
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	w.ExpectIDs(good)
	named, more := 0, 0
	for _, line := range harness.Coded(relay, "events_parked") {
		if events, is := line["events"].(float64); is {
			more += int(events)
		} else if line["event_id"] != nil {
			named++
		}
	}
	if named != 10 || named+more != n/2 {
		t.Errorf("the log names %d events and counts %d more", named, more)
	}
}

// Retention never deletes a row that was never sent, also after somebody has mended what was wrong.
func TestPark_RetentionKeepsTheRow(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{Stream: func(s *jetstream.StreamConfig) { harness.Window100ms(s); s.MaxMsgSize = 10_000 }})
	w.Exec(fixture.TakeAnything)
	relay := w.Start(fixture.Parks)
	defer fixture.Repeat(0, func() { _, _, _ = w.Do("outbox", "prune", "--older-than=100ms", "--wait=1s") })() // fails while no relay runs
	bad := fixture.EventIDs(3, 4)
	deleted := func() {
		t.Helper()
		sandbox.WaitFor(t, harness.Limit, "all other rows are deleted", func() (bool, error) {
			ids := fixture.Kept(w)
			for _, id := range bad {
				if !slices.Contains(ids, id) {
					t.Fatalf("the row of %s is deleted", id)
				}
			}
			return len(ids) == len(bad), nil
		})
	}
	fixture.Insert(w, 1, 2)
	w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'order.created', jsonb_build_object('n', repeat('x', 20000)))`, bad[0])
	w.Exec(fixture.PoisonSQL, bad[1])
	fixture.Insert(w, 5, 20)
	deleted()
	fixture.ExpectParked(t, w, bad...)
	w.WaitConfirmed() // a replay after the crash would store the large event under the new limit
	w.Exec(`UPDATE outbox SET topic = 'order.created' WHERE id = $1`, bad[1])
	config := w.Stream().CachedInfo().Config
	config.MaxMsgSize = 50_000
	if _, err := w.JS.UpdateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	fixture.Insert(w, 21, 40)
	deleted()
	relay.Crash()
	fixture.Insert(w, 41, 60)
	w.Start()
	deleted()
	w.ExpectIDs(append(fixture.EventIDs(1, 2), fixture.EventIDs(5, 60)...))
}

// A partition with a parked row stays, and prune says what to do.
func TestPark_PartitionStays(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Exec(`DROP TABLE outbox`)
	w.MustDo("slot", "drop", "--force")
	w.Exec(`DROP PUBLICATION ` + w.Publication)
	w.MustDo("outbox", "create", "--partition-by=day")
	w.Exec(fixture.TakeAnything)
	for _, days := range []string{"5", "4"} {
		w.Exec(`DO $$ BEGIN EXECUTE format('CREATE TABLE old_` + days + ` PARTITION OF outbox FOR VALUES FROM (%L) TO (%L)',
			now() - interval '` + days + ` days 6 hours', now() - interval '` + days + ` days' + interval '6 hours'); END $$`)
	}
	w.MustDo("slot", "create")
	w.Start(fixture.Parks)
	fixture.InsertOld(w, 1, 2, 4*24)
	w.Exec(`INSERT INTO outbox (id, topic, payload, created_at) VALUES ($1, 'two words', '{}', now() - interval '4 days')`, fixture.EventID(3))
	fixture.InsertOld(w, 4, 4, 5*24)
	w.ExpectIDs(append(fixture.EventIDs(1, 2), fixture.EventID(4)))
	out := w.MustDo("outbox", "prune", "--older-than=48h")
	harness.Says(t, "prune", out, "partition public.old_5 dropped", "partition public.old_4 stays", "1 row stays as parked: relay repair")
	fixture.ExpectKept(t, w, fixture.EventIDs(1, 3)...)
}

// A role that may not write the note is refused with the line that mends that. If it loses the right later, the relay
// halts instead.
func TestPark_NeedsAGrant(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Exec(fixture.TakeAnything)
	role, as := fixture.LeastRole(t, w)
	relay := w.Start(fixture.Parks, as, "--log-format=json")
	harness.Exits(t, relay, 6, "belongs to another role")
	last := map[string]any{}
	if err := json.Unmarshal([]byte(relay.Log()[strings.LastIndex(strings.TrimSpace(relay.Log()), "\n")+1:]), &last); err != nil {
		t.Fatal(err)
	}
	fixture.TypeInto(t, w, last["fix"].(string))
	relay = w.Start(fixture.Parks, as)
	w.Exec(fixture.PoisonSQL, fixture.EventID(1))
	fixture.Insert(w, 2, 2)
	w.ExpectIDs(fixture.EventIDs(2, 2))
	fixture.ExpectParked(t, w, fixture.EventID(1))

	w.Exec(`REVOKE USAGE ON SCHEMA relay_state FROM ` + role)
	w.Exec(fixture.PoisonSQL, fixture.EventID(3))
	harness.Exits(t, relay, 4, "it could not be parked", "must be owner of publication", "relay run --skip-event")
	w.ExpectIDs(fixture.EventIDs(2, 2))
}

// While PostgreSQL takes no connection for the note, relay passes over nothing.
func TestPark_WaitsForTheNote(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Exec(fixture.TakeAnything)
	role, as := fixture.LeastRole(t, w)
	w.Exec(`ALTER PUBLICATION ` + w.Publication + ` OWNER TO ` + role)
	relay := w.Start(fixture.Parks, as)
	fixture.Insert(w, 1, 1)
	w.ExpectIDs(fixture.EventIDs(1, 1))
	w.Exec(`ALTER ROLE ` + role + ` NOLOGIN`) // the session of the leader lives on
	w.Exec(fixture.PoisonSQL, fixture.EventID(2))
	fixture.Insert(w, 3, 3)
	relay.WaitLog("PostgreSQL does not take the note: trying again")
	w.ExpectIDs(fixture.EventIDs(1, 1))
	fixture.ExpectParked(t, w)
	w.Exec(`ALTER ROLE ` + role + ` LOGIN`)
	w.ExpectIDs([]string{fixture.EventID(1), fixture.EventID(3)})
	fixture.ExpectParked(t, w, fixture.EventID(2))
	harness.Stopped(t, relay)
}

// The rows of skipped events stay, too, also if the role may not record them.
func TestSkipEvent_RowStays(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Exec(fixture.TakeAnything)
	_, as := fixture.LeastRole(t, w)
	r := &rows{t: t, w: w}
	for i, flag := range []string{"", as} {
		r.put(fixture.InsertSQL)
		id := r.id()
		w.Exec(fixture.PoisonSQL, id)
		r.halt(id)
		flags := append(r.flags(), "--log-format=json")
		if flag != "" {
			flags = append(flags, flag)
		}
		relay := w.Start(flags...)
		r.put(fixture.InsertSQL)
		w.ExpectIDs(r.good)
		w.WaitConfirmed()
		fixture.Aged(t, w)
		harness.Says(t, "prune", w.MustDo("outbox", "prune", "--older-than=100ms"), " as parked: relay repair")
		fixture.ExpectKept(t, w, []string{fixture.EventID(2), fixture.EventID(5)}[:i+1]...)
		harness.Stopped(t, relay)
	}
}

// An application can delete the row in the transaction that inserts it.
func TestPark_EventWithoutRowIsLost(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	w.Exec(fixture.TakeAnything)
	w.Exec(`BEGIN`)
	w.Exec(fixture.PoisonSQL, fixture.EventID(1))
	w.Exec(`DELETE FROM outbox`)
	w.Exec(fixture.PoisonSQL, fixture.EventID(2))
	w.Exec(`COMMIT`)
	relay := w.Start(fixture.Parks, "--log-format=json") // only now: a commit can be decoded before it is visible
	relay.WaitLog("its row stays")
	if lost := harness.Coded(relay, "event_left_out"); len(lost) != 1 || lost[0]["event_id"] != fixture.EventID(1) {
		t.Errorf("lost: %v", lost)
	}
	harness.Says(t, "the log", relay.Log(), "event lost")
}
