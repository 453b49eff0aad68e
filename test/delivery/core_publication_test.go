package delivery

import (
	"strings"
	"testing"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// PostgreSQL cannot decode an event that is younger than the slot and older than the publication. Relay stops and names
// the cause.
func TestPublicationYoungerThanSlotStopsRelay(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{NoSlot: true, Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	w.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, w.Slot)

	code, stdout, stderr := w.Do("slot", "create")
	if code == 0 || !strings.Contains(stderr, "publication") {
		t.Errorf("slot create without a publication beside a slot: exit %d\n%s%s", code, stdout, stderr)
	}
	var publications int
	if err := w.Conn.QueryRow(t.Context(), `SELECT count(*) FROM pg_publication`).Scan(&publications); err != nil || publications != 0 {
		t.Errorf("%d publications after a refused slot create, %v", publications, err)
	}
	relay := w.Start()
	if code := relay.Exit(); code != 6 {
		t.Errorf("run without a publication: exit %d, want 6", code)
	}

	fixture.Insert(w, 1, 1)
	before := walLSN(w)
	w.Exec(`CREATE PUBLICATION ` + fixture.Ident(w.Publication) + ` FOR TABLE outbox WITH (publish = 'insert')`)
	if code, stdout, stderr := w.Do("slot", "create"); code == 0 && !strings.Contains(stdout, "exist") {
		t.Errorf("slot create beside a younger publication: exit %d\n%s%s", code, stdout, stderr)
	}
	relay = w.Start()
	if sandbox.PG(t).Major() >= 18 { // it skips such events without an error: a warning is all that can be had
		relay.WaitLog(string(finding.PublicationMaybeYounger))
		harness.Stopped(t, relay)
		return
	}
	watch.Limit(before)
	if code := relay.Exit(); code != 6 {
		t.Errorf("exit %d, want 6", code)
	}
	for _, text := range []string{"older than publication", "creating the publication again does not help", "relay repair"} {
		if !strings.Contains(relay.Log(), text) {
			t.Errorf("the log does not say %q", text)
		}
	}
	starts(t, w, 1) // it has not tried again
	if n := w.Count(); n != 0 {
		t.Errorf("%d messages", n)
	}
}

// A publication may include UPDATE, DELETE and TRUNCATE. Relay ignores them and publishes only inserts.
func TestUpdateDeleteAndTruncateAreIgnored(t *testing.T) {
	t.Parallel()
	w := harness.New(t, harness.Config{NoSlot: true, Stream: harness.Window100ms})
	w.Exec(`CREATE PUBLICATION ` + fixture.Ident(w.Publication) + ` FOR TABLE outbox`)
	w.MustDo("slot", "create")
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	fixture.Insert(w, 1, 2)
	w.Exec(`UPDATE outbox SET topic = 'order.changed' WHERE id = $1`, fixture.EventID(1))
	w.Exec(`DELETE FROM outbox WHERE id = $1`, fixture.EventID(2))
	w.Exec(`TRUNCATE outbox`)
	w.WaitCount(2)
	w.WaitConfirmed()
	fixture.Insert(w, 3, 3)
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()
	relay.WaitLog(string(finding.PublicationMoreOperations))
	harness.Stopped(t, relay)
	if n := w.Count(); n != 3 {
		t.Errorf("%d messages", n)
	}
	oneHolder(t, watch)
}

// The publication that relay creates includes only inserts. So the application can still update and delete rows of a
// table without a primary key.
func TestOwnPublicationAllowsUpdateAndDelete(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, DDL: []string{
		`CREATE TABLE outbox (id uuid, topic text, payload jsonb)`, // no primary key: no replica identity
	}})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	fixture.Insert(w, 1, 2)
	w.Exec(`UPDATE outbox SET topic = 'order.changed' WHERE id = $1`, fixture.EventID(1))
	w.Exec(`DELETE FROM outbox WHERE id = $1`, fixture.EventID(2))
	fixture.Insert(w, 3, 3)
	w.ExpectIDs(fixture.EventIDs(1, 3))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if warnings(relay) > 0 {
		t.Error("it warns of its own publication")
	}
	oneHolder(t, watch)
}

// Schema, table and publication may have names that need quotes in SQL.
func TestNamesThatNeedQuotes(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{
		NoSlot: true, Stream: harness.Window100ms, Table: `"My-App"."Outbox"`,
		DDL: []string{
			`CREATE SCHEMA "My-App"`, `CREATE SCHEMA other`,
			`CREATE TABLE other.outbox (id uuid, topic text, payload jsonb)`,
			`CREATE TABLE "My-App".outbox (id uuid, topic text, payload jsonb)`,
		},
	})
	w.Publication = `Relay-"Pub`
	w.MustDo("outbox", "create")
	w.MustDo("slot", "create")
	watch := w.Watch()
	defer watch.Stop()
	last := 0
	write := func() {
		last++
		w.Exec(`INSERT INTO other.outbox VALUES ($1, 'order.created', '{}')`, fixture.EventID(last+100))
		w.Exec(`INSERT INTO "My-App".outbox VALUES ($1, 'order.created', '{}')`, fixture.EventID(last+200))
		w.Exec(`INSERT INTO "My-App"."Outbox" (id, topic, payload) VALUES ($1, 'order.created', '{}')`, fixture.EventID(last))
	}
	for range 2 {
		write() // while no relay runs
		relay := w.Start()
		write()
		w.ExpectIDs(fixture.EventIDs(1, last))
		w.WaitConfirmed()
		if code, stdout, _ := w.Do("status"); code != 0 {
			t.Errorf("status: exit %d\n%s", code, stdout)
		}
		harness.Stopped(t, relay)
	}
	if n := w.Count(); n != last {
		t.Errorf("%d messages", n)
	}
}

// With a publication FOR ALL TABLES relay publishes only the rows of the outbox, and still confirms the WAL of the
// other tables.
func TestPublicationForAllTables(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{NoSlot: true, Stream: harness.Window100ms})
	w.Exec(`CREATE PUBLICATION ` + fixture.Ident(w.Publication) + ` FOR ALL TABLES`)
	w.MustDo("slot", "create")
	w.Exec(`CREATE SCHEMA other`)
	w.Exec(`CREATE TABLE other.outbox (LIKE outbox INCLUDING ALL)`)
	w.Exec(`CREATE TABLE a (id int PRIMARY KEY)`)
	w.Exec(`CREATE TABLE b (text text)`)
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	relay.WaitLog(string(finding.PublicationWider))
	w.Exec(`INSERT INTO other.outbox (id, topic, payload) VALUES ($1, 'order.created', '{}')`, fixture.EventID(100))
	w.Exec(`INSERT INTO a VALUES (1)`)
	w.Exec(`BEGIN; INSERT INTO b VALUES ('x'); INSERT INTO a VALUES (2); COMMIT`)
	w.WaitConfirmed()
	fixture.Insert(w, 1, 1)
	w.Exec(`UPDATE a SET id = 3 WHERE id = 2`)
	w.ExpectIDs(fixture.EventIDs(1, 1))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	if n := w.Count(); n != 1 {
		t.Errorf("%d messages", n)
	}
	oneHolder(t, watch)
}

// Relay ignores replication messages that it does not need: types, origins and logical messages.
func TestUnneededReplicationMessagesAreIgnored(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms, DDL: []string{
		`CREATE TYPE kind AS ENUM ('order.created', 'order.paid')`,
		`CREATE DOMAIN note AS text CHECK (length(VALUE) < 100)`,
		`CREATE TABLE outbox (id uuid PRIMARY KEY, topic kind NOT NULL, payload jsonb NOT NULL, note note)`,
	}})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	harness.Leads(t, relay)
	w.Exec(`SELECT pg_logical_emit_message(true, 'hb', 'x'), pg_logical_emit_message(false, 'hb', 'x')`)
	fixture.Insert(w, 1, 1)
	w.Exec(`SELECT pg_replication_origin_create($1)`, w.Slot)
	w.Exec(`SELECT pg_replication_origin_session_setup($1)`, w.Slot)
	fixture.Insert(w, 2, 2)
	w.Exec(`SELECT pg_replication_origin_session_reset()`)
	w.Exec(`SELECT pg_replication_origin_drop($1)`, w.Slot)
	tx, err := w.Conn.Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, statement := range []string{
		`SELECT pg_logical_emit_message(true, 'hb', 'inside')`,
		`INSERT INTO outbox VALUES ('` + fixture.EventID(3) + `', 'order.paid', '{}', 'a note')`,
		`SAVEPOINT s`, `INSERT INTO outbox VALUES ('` + fixture.EventID(99) + `', 'order.paid', '{}', 'undone')`, `ROLLBACK TO s`,
		`INSERT INTO outbox VALUES ('` + fixture.EventID(4) + `', 'order.paid', '{}')`,
	} {
		if _, err := tx.Exec(t.Context(), statement); err != nil {
			t.Fatal(err)
		}
	}
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.ExpectIDs(fixture.EventIDs(1, 4))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	oneHolder(t, watch)
}

// The slot never gets rows that the publication withholds. Correcting the publication is not enough: status fails until a
// repair has sent them.
func TestWithheldRowsLeaveAGap(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	ways := [][2]string{{`SET (publish = 'update')`, `SET (publish = 'insert')`}}
	if sandbox.PG(t).Major() >= 15 {
		ways = append(ways, [2]string{`SET TABLE outbox WHERE (topic = 'none')`, `SET TABLE outbox`})
	}
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	for i, way := range ways {
		w.Exec(`ALTER PUBLICATION ` + fixture.Ident(w.Publication) + ` ` + way[0])
		fixture.Insert(w, i+1, i+1)
		harness.Exits(t, w.Start(), 6)
		w.Exec(`ALTER PUBLICATION ` + fixture.Ident(w.Publication) + ` ` + way[1])
		_, out, _ := w.Do("status", "--json")
		harness.Says(t, "status", out, string(finding.SlotGap))
		w.MustDo("repair", "--yes", "--wait=0s")
		w.ExpectIDs(fixture.EventIDs(1, i+1))
	}
}
