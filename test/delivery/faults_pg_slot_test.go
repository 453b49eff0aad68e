package delivery

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// PostgreSQL has invalidated the slot. Relay refuses to start, does not create a new slot by itself, and prints the way
// out.
func TestLostSlotStopsRelayAtStart(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"max_slot_wal_keep_size": "32MB"})
	w := harness.New(t, harness.Config{Postgres: pg, Stream: harness.Window100ms})
	relay := w.Start()
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	fixture.Insert(w, 2, 11)
	confirmed := w.ConfirmedLSN()
	fixture.InvalidateSlot(t, w)

	harness.Refuses(t, w, 5, "slot \""+w.Slot+"\"", "is lost", confirmed.String(), "relay repair")
	code, stdout, stderr := w.Do("status")
	if code != 3 {
		t.Errorf("status: exit %d, want 3\n%s%s", code, stdout, stderr)
	}
	harness.Says(t, "status", stdout, "lost")
	harness.Says(t, "status --json", harness.Answer(w, "status", "--json"), `"lost"`, `"slot_lost"`, `"broken"`)
	harness.Says(t, "slot list", harness.Answer(w, "slot", "list"), w.Slot, "lost")

	w.MustDo("repair", "--yes") // as the relay says
	relay = w.Start()
	harness.Leads(t, relay)
	w.ExpectIDs(fixture.EventIDs(1, 11))
	harness.Stopped(t, relay)
}

// PostgreSQL invalidates the slot while relay runs. Relay exits with code 5 and names the cause.
func TestLostSlotStopsRunningRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"max_slot_wal_keep_size": "32MB"})
	w := harness.New(t, harness.Config{Postgres: pg, Stream: harness.Window100ms})
	relay := w.Start("--session-timeout=1h", "--ack-timeout=1h", "--drain-timeout=1h")
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed()
	w.NATSProxy.Freeze() // what follows cannot be stored, so nothing moves the slot
	fixture.Insert(w, 2, 4)
	fixture.InvalidateSlot(t, w)
	confirmed := w.ConfirmedLSN()
	harness.Exits(t, relay, 5, "is lost", confirmed.String(), "relay repair")
	if n := w.Count(); n != 1 {
		t.Errorf("%d messages", n)
	}
}

// Somebody drops the slot while relay runs. Relay exits with code 5 and names the cause.
func TestDroppedSlotStopsRunningRelay(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	relay := w.Start()
	fixture.Insert(w, 1, 1)
	w.WaitCount(1)
	w.WaitConfirmed()
	sandbox.WaitFor(t, harness.Limit, "the slot is dropped", func() (bool, error) {
		_, err := w.Conn.Exec(t.Context(), `SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1`, w.Slot)
		if err == nil {
			_, err = w.Conn.Exec(t.Context(), `SELECT pg_drop_replication_slot($1)`, w.Slot)
		}
		return err == nil, err // the walsender ends a moment later
	})
	harness.Exits(t, relay, 5, "slot \""+w.Slot+"\"", "does not exist", "ignore_slots", "relay repair")
	fixture.Insert(w, 2, 2)
	harness.Refuses(t, w, 5, "does not exist")
	if n := w.Count(); n != 1 {
		t.Errorf("%d messages", n)
	}
}

// What else stands where the slot should be. Nothing is changed on the server.
func TestSlotUnfit(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{NoSlot: true, Stream: harness.Window100ms})
	w.Exec(`CREATE PUBLICATION ` + fixture.Ident(w.Publication) + ` FOR TABLE outbox WITH (publish = 'insert')`)
	other := sandbox.Connect(t, sandbox.Database(t))
	for _, c := range []struct{ name, by, text string }{
		{"missing", "", "does not exist"},
		{"other plugin", `SELECT pg_create_logical_replication_slot($1, 'test_decoding')`, "test_decoding"},
		{"physical", `SELECT pg_create_physical_replication_slot($1)`, "physical"},
		{"other database", `other`, "belongs to database"},
	} {
		fixture.Insert(w, 1, 1)
		conn, sql := w.Conn, c.by
		if sql == "other" {
			conn, sql = other, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`
		}
		if sql != "" {
			if _, err := conn.Exec(t.Context(), sql, w.Slot); err != nil {
				if strings.Contains(err.Error(), "test_decoding") {
					continue // some builds come without it
				}
				t.Fatal(err)
			}
		}
		t.Log(c.name)
		harness.Refuses(t, w, 5, w.Slot, c.text, "relay setup")
		if code, stdout, _ := w.Do("status"); code != 3 {
			t.Errorf("%s: status: exit %d, want 3\n%s", c.name, code, stdout)
		}
		if sql != "" {
			if _, err := conn.Exec(t.Context(), `SELECT pg_drop_replication_slot($1)`, w.Slot); err != nil {
				t.Fatal(err)
			}
		}
		w.Exec(`DELETE FROM outbox`)
	}
	if n := w.Count(); n != 0 {
		t.Errorf("%d messages", n)
	}
}

// A slot that somebody else drops and makes again between two sessions loses what was committed meanwhile. The next relay says so, and
// status does until somebody has looked.
func TestSlotMadeAgainByOthers(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	first := w.Start()
	fixture.Insert(w, 1, 1)
	w.WaitConfirmed()
	harness.Stopped(t, first)
	quiet := w.Start() // the same slot, and an outbox at rest
	quiet.WaitLog("to=publishing")
	harness.Stopped(t, quiet)
	if strings.Contains(quiet.Log(), "the slot was recreated") {
		t.Error("a false alarm")
	}

	w.Exec(`SELECT pg_drop_replication_slot($1)`, w.Slot)
	fixture.Insert(w, 2, 2)
	w.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, w.Slot)
	missing := func() {
		t.Helper()
		if code, out, _ := w.Do("status", "--json"); code != 3 || !strings.Contains(out, "slot_gap") {
			t.Errorf("exit %d, %s", code, out)
		}
	}
	missing()
	second := w.Start()
	second.WaitLog("the slot was recreated")
	fixture.Insert(w, 3, 3)
	w.WaitCount(2)
	missing()
	w.MustDo("repair", "--yes")
	w.ExpectIDs([]string{fixture.EventID(1), fixture.EventID(3), fixture.EventID(2)})
	w.WaitConfirmed()
	w.MustDo("status")
}
