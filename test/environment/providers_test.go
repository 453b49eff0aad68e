package environment

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// loginID replaces the process id in BackendKeyData, as Neon's proxy does.
func loginID(id uint32) func([]byte) []byte {
	return func(message []byte) []byte {
		if message[0] == 'K' {
			binary.BigEndian.PutUint32(message[5:], id)
		}
		return message
	}
}

// beyondInt4 is like half of all random ids.
const beyondInt4 = 1<<31 + 7

func TestEveryCommandBehindAProxyWithItsOwnIDs(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	tr := newTour(t)
	tr.database, _ = harness.FrugalProxy(t, tr.Database, loginID(beyondInt4))
	tr.take()

	tr.replicate("setup --reset --yes")
	tr.Exec(`SELECT pg_drop_replication_slot($1)`, tr.Slot)
	fixture.Insert(tr.World, 7, 7)
	tr.Start("--database-url="+tr.database, fixture.Healing).WaitLog("msg=leading")
	tr.ExpectIDs(fixture.EventIDs(7, 7))
}

// The proxy drops the cancel request, so relay has to end its walsender. The id of the login may be an application's backend.
func TestAbandonedSlotBehindAProxyWithItsOwnIDs(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil)})
	s.LoseSlot(0)
	writer := harness.Connect(t, s.World)
	_, err := writer.Exec(t.Context(), `BEGIN; SELECT pg_current_xact_id()`)
	s.Must(err)
	for _, id := range []uint32{beyondInt4, writer.PgConn().PID()} {
		database, _ := harness.FrugalProxy(t, s.Database, loginID(id))
		create := s.Start(fixture.Healing, "--database-url="+database)
		s.Await(`EXISTS (SELECT FROM pg_replication_slots)`)
		create.WaitLog(fmt.Sprint("pid ", writer.PgConn().PID()))
		create.Stop()
		s.Await(`NOT EXISTS (SELECT FROM pg_replication_slots)`)
		s.Must(writer.Ping(t.Context()))
	}
}

func TestSessionSettingsHoldBehindAProxy(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	w := harness.New(t, harness.Config{})
	w.Exec(`DO $$ BEGIN EXECUTE format('ALTER DATABASE %1$I SET timezone = ''Asia/Tokyo''; ALTER DATABASE %1$I SET client_encoding = LATIN1;
		ALTER DATABASE %1$I SET wal_sender_timeout = 0', current_database()); END $$`)
	database, _ := harness.FrugalProxy(t, w.Database)
	relay := w.Start("--database-url="+database+"&application_name=proxied", "--header=At={created_at}", "--session-timeout=3s", "--audit-every=0")
	w.Exec(`INSERT INTO outbox (id, topic, payload, created_at) VALUES (gen_random_uuid(), 'a', '"ü"', '2026-01-02 03:04:05+00')`)
	w.WaitCount(1)
	if m := w.Messages()[0]; m.Header["At"][0] != "2026-01-02 03:04:05+00" || m.Body != `"ü"` {
		t.Errorf("%+v", m)
	}
	if !sandbox.Thorough() {
		return
	}

	// Only their own timeouts end a frozen relay's walsender, and its sessions for the ledger and the inspections.
	lasting := func() (pids []int32) {
		err := w.Conn.QueryRow(t.Context(), `SELECT array_agg(pid) FROM pg_stat_activity WHERE application_name = 'proxied'
			AND datname = current_database() AND (backend_type = 'walsender' OR backend_start < now() - interval '1 s')`).Scan(&pids)
		if err != nil {
			t.Fatal(err)
		}
		return pids
	}
	sandbox.WaitFor(t, harness.Limit, "the relay writes receipts, and has inspected", func() (bool, error) {
		w.Exec(`INSERT INTO outbox (id, topic, payload) VALUES (gen_random_uuid(), 'a', '1')`)
		return len(lasting()) == 3, nil
	})
	if err := relay.Freeze(t.Context()); err != nil {
		t.Fatal(err)
	}
	sandbox.WaitFor(t, harness.Limit, "the server ends all three", func() (bool, error) { return len(lasting()) == 0, nil })
}

// While a synchronous standby is configured, WAL of any table makes the leader poll before it confirms.
func TestPollsShareAConnection(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"synchronous_standby_names": "gone", "synchronous_commit": "local"})
	w := harness.New(t, harness.Config{Postgres: pg})
	w.Exec(`CREATE TABLE orders (id int)`)
	database, logins := harness.FrugalProxy(t, w.Database)
	w.Start("--database-url="+database+"&application_name=polling", "--audit-every=0")
	w.WaitConfirmed()
	const polls = 8
	before, began := logins.Load(), time.Now()
	for range polls {
		w.Exec(`INSERT INTO orders VALUES (1)`)
		w.WaitConfirmed()
	}
	inspections := int64(time.Since(began)/(5*time.Second)) + 1
	if n := logins.Load() - before; n > inspections+2 {
		t.Errorf("%d logins for %d polls and %d inspections", n, polls, inspections)
	}
	// The idle relay keeps only the connection of its inspections, whose last query counts the free ones.
	fixture.SceneOf(t, w).Await(`SELECT count(*) = 1 AND bool_and(query LIKE '%rolconnlimit%') FROM pg_stat_activity
		WHERE backend_type = 'client backend' AND application_name = 'polling'`)
	expectPromptSmartShutdown(t, pg, w)
}

func TestSystemIdentifierWithoutPgControlSystem(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{})
	role := sandbox.Name(t)
	w.Exec(`CREATE ROLE ` + role + ` LOGIN REPLICATION PASSWORD 'of-the-role'; GRANT SELECT ON outbox TO ` + role + `;
		GRANT USAGE ON SCHEMA relay_state TO ` + role + `; GRANT ALL ON ALL TABLES IN SCHEMA relay_state TO ` + role + `;
		REVOKE EXECUTE ON FUNCTION pg_control_system() FROM PUBLIC`)
	as := "--database-url=" + w.Database + "&user=" + role + "&password=of-the-role"
	relay := w.Start(as)
	fixture.Insert(w, 1, 1)
	w.WaitConfirmed()
	harness.Stopped(t, relay)

	fixture.Insert(w, 2, 2)
	sandbox.WaitFor(t, harness.Limit, "the slot is dropped", func() (bool, error) {
		_, err := w.Conn.Exec(t.Context(), `SELECT pg_drop_replication_slot($1)`, w.Slot)
		return err == nil, err
	})
	w.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, w.Slot)
	fixture.SceneOf(t, w).Await(`(SELECT total_txns = 0 FROM pg_stat_replication_slots WHERE slot_name = $1)`, w.Slot) // those of PostgreSQL 14 lag
	if _, out, _ := w.Do("status", "--json", as); !strings.Contains(out, "slot_gap") {
		t.Errorf("the recreated slot has no gap:\n%s", out)
	}
	w.Start(as)
	w.WaitConfirmed()
	w.MustDo("repair", "--yes", as)
	w.ExpectIDs(fixture.EventIDs(1, 2))
	var systems []string
	for _, m := range w.Messages() {
		origin, _, err := outbox.ParsePosition(m.Header[outbox.HeaderPosition][0])
		if err != nil {
			t.Fatal(err)
		}
		systems = append(systems, origin.System)
	}
	if systems[0] != systems[1] {
		t.Errorf("the relay and the repair name the systems %q", systems)
	}
}
