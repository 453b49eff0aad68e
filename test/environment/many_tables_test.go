package environment

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// tenants returns a world with an outbox in each schema, and a relay that is given tables in this form.
func tenants(t *testing.T, schemas []string, tables ...string) *harness.World {
	t.Helper()
	var flags []string
	for _, table := range tables[1:] {
		flags = append(flags, "--table", table)
	}
	ddl := make([]string, len(schemas))
	for i, schema := range schemas {
		ddl[i] = "CREATE SCHEMA " + schema
	}
	w := harness.New(t, harness.Config{DDL: ddl, Table: tables[0], NoSlot: true, Flags: flags, Stream: harness.Window100ms})
	for _, schema := range schemas {
		fixture.Tenant(w, schema)
	}
	w.MustDo("slot", "create")
	return w
}

// One relay serves two tables: in the order of the commits, over a crash, and with one balance.
func TestTwoTables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	schemas := []string{"orders", "billing"}
	w := tenants(t, schemas, "orders.outbox", "billing.outbox")
	subject := "--subject=" + w.Subject("{schema}.{table}.{topic}")
	relay := w.Start(subject, "--confirm-delay=1h")
	const half, all = 100, 200
	for n := 1; n <= half; n++ {
		write(w, schemas[n%2], n)
	}
	w.ExpectIDs(fixture.EventIDs(1, half))
	relay.Crash() // it has confirmed nothing
	relay = w.Start(subject)
	w.Exec(`BEGIN`)
	for n := half + 1; n <= all; n++ {
		write(w, schemas[n/3%2], n)
	}
	w.Exec(`COMMIT`)
	w.ExpectIDs(fixture.EventIDs(1, all))
	if got, want := w.Messages()[0].Subject, w.Subject("billing.outbox.x"); got != want {
		t.Errorf("subject %s, want %s", got, want)
	}
	w.WaitConfirmed()
	harness.Says(t, "verify", w.MustDo("verify", subject), "orders.outbox, billing.outbox", "BALANCED", "200  stored", "0  without a row")

	for _, sequence := range []uint64{10, 11, 12, 13} {
		if err := w.Stream().DeleteMsg(t.Context(), sequence); err != nil {
			t.Fatal(err)
		}
	}
	if code, out, _ := w.Do("verify", subject); code != 3 {
		t.Errorf("verify: exit %d\n%s", code, out)
	}
	w.MustDo("repair", "--yes", subject)
	want := slices.Concat(fixture.EventIDs(1, 9), fixture.EventIDs(14, all), fixture.EventIDs(10, 13))
	if d := cmp.Diff(want, w.IDs()); d != "" {
		t.Errorf("after the repair: %s", d)
	}

	for _, schema := range schemas {
		w.Exec(`UPDATE ` + schema + `.outbox SET created_at = created_at - interval '1 day' WHERE id < '` + fixture.EventID(51) + `'`)
	}
	harness.Says(t, "prune", w.MustDo("outbox", "prune", "--older-than=1h", subject), "50 rows")
	write(w, "orders", all+1)
	w.WaitCount(all + 1)
	harness.Stopped(t, relay)
	write(w, "orders", all+2)
	write(w, "billing", all+3)
	_, out, _ := w.Do("status", "--relay=")
	harness.Says(t, "status", out, "~ 2 events")
}

// A table that comes later is named until relay slot create has added it. Other tables of the name are nobody's business.
func TestLateTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := tenants(t, []string{"orders"}, "*.outbox")
	relay := w.Start()
	write(w, "orders", 1)
	w.Exec(`CREATE SCHEMA legacy`)
	w.Exec(`CREATE TABLE legacy.outbox (mail text)`)
	w.Exec(`CREATE SCHEMA late`)
	fixture.Tenant(w, "late")
	write(w, "late", 2)
	_, out, _ := w.Do("status")
	harness.Says(t, "status", out, "late.outbox", "relay slot create")
	if strings.Contains(out, "legacy") {
		t.Errorf("status names a table that is no outbox:\n%s", out)
	}
	fixture.SceneOf(t, w).Expect(3, fixture.Reply{"missing": 0}, "verify")

	harness.Says(t, "slot create", w.MustDo("slot", "create"), "table late.outbox joins", "1 row was committed before that")
	if out := w.MustDo("slot", "create"); strings.Contains(out, "joins") {
		t.Errorf("it joins again:\n%s", out)
	}
	for n := 3; n <= 10; n++ {
		write(w, []string{"orders", "late"}[n%2], n)
	}
	w.ExpectIDs(append(fixture.EventIDs(1, 1), fixture.EventIDs(3, 10)...))
	harness.Says(t, "verify", w.MustDo("verify"), "9  stored", "1  earlier", "0  without a row")
	if _, out, _ := w.Do("status"); strings.Contains(out, "late.outbox") {
		t.Errorf("status still names the table:\n%s", out)
	}
	w.Exec(`UPDATE late.outbox SET created_at = created_at - interval '1 day'`)
	w.WaitConfirmed()
	harness.Says(t, "prune", w.MustDo("outbox", "prune", "--older-than=1h"), "4 rows", "from before relay served")
	w.MustDo("repair", "--yes", "--where=true")
	w.ExpectIDs(slices.Concat(fixture.EventIDs(1, 1), fixture.EventIDs(3, 10), fixture.EventIDs(2, 2)))
	harness.Says(t, "prune", w.MustDo("outbox", "prune", "--older-than=1h"), "1 row older")
	harness.Stopped(t, relay)
}

// A table that is named later joins in the same way.
func TestNamedLater(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := tenants(t, []string{"orders"}, "orders.outbox")
	w.Exec(`CREATE SCHEMA billing`)
	fixture.Tenant(w, "billing")
	const both = "--table=billing.outbox"
	relay := w.Start(both)
	relay.WaitLog("relay slot create --slot")
	write(w, "orders", 1)
	w.WaitCount(1)
	w.MustDo("slot", "create", both)
	write(w, "billing", 2)
	w.ExpectIDs(fixture.EventIDs(1, 2))
	w.MustDo("verify", both)
	if _, out, _ := w.Do("status", both); strings.Contains(out, "slot create") {
		t.Errorf("status still names the table:\n%s", out)
	}
	harness.Stopped(t, relay)
}

// Numbers of two tables would be the same ids.
func TestNumberedTables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Table: "a", NoSlot: true, DDL: []string{
		`CREATE TABLE a (id bigserial PRIMARY KEY, topic text, payload jsonb)`, `CREATE TABLE b (LIKE a INCLUDING ALL)`,
	}})
	w.MustDo("slot", "create")
	for _, command := range []string{"slot create", "run --listen=", "verify"} {
		code, _, errs := w.Do(append(strings.Fields(command), "--table=b")...)
		if code == 0 {
			t.Errorf("%s: exit 0", command)
		}
		harness.Says(t, command, errs, "public.a, public.b", "numbers")
	}
}

// A table that is dropped keeps no other waiting. A renamed one does: its rows still come, and would be passed over.
func TestTableGone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for i, gone := range []string{`DROP TABLE billing.outbox`, `ALTER TABLE billing.outbox RENAME TO old`} {
		for _, tables := range [][]string{{"orders.outbox", "billing.outbox"}, {"*.outbox"}} {
			t.Run(fmt.Sprint(gone, tables), func(t *testing.T) {
				t.Parallel()
				w := tenants(t, []string{"orders", "billing"}, tables...)
				relay := w.Start()
				write(w, "billing", 1)
				write(w, "orders", 2)
				w.WaitCount(2)
				w.Exec(gone)
				if i == 1 {
					harness.Exits(t, relay, 6, "billing.outbox")
					harness.Exits(t, w.Start(), 6, "billing.outbox")
					return
				}
				if len(tables) > 1 {
					relay.WaitLog("table billing.outbox")
				}
				write(w, "orders", 3)
				w.ExpectIDs(fixture.EventIDs(1, 3))
				relay.Crash()
				relay = w.Start()
				write(w, "orders", 4)
				w.ExpectIDs(fixture.EventIDs(1, 4))
				harness.Stopped(t, relay)
			})
		}
	}
}

// The line that mends a parked event names the event's own table.
func TestParkInOneOfTwoTables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := tenants(t, []string{"orders", "billing"}, "*.outbox")
	relay := w.Start(fixture.Parks, "--log-format=json")
	w.Exec(`INSERT INTO billing.outbox (id, topic, payload) VALUES ($1, 'two words', '{}')`, fixture.EventID(1))
	write(w, "orders", 2)
	w.ExpectIDs(fixture.EventIDs(2, 2))
	line := fixture.AwaitParkedLine(t, relay, fixture.EventID(1))["fix"].(string)
	fixture.TypeInto(t, w, strings.Replace(line, "*/ id, topic,", "*/ id, 'x',", 1))
	w.ExpectIDs([]string{fixture.EventID(2), fixture.EventID(1)})
	harness.Stopped(t, relay)
}

// write writes the event n into the outbox of a schema.
func write(w *harness.World, schema string, n int) {
	w.Exec(`INSERT INTO `+schema+`.outbox (id, topic, payload) VALUES ($1, 'x', '{}')`, fixture.EventID(n))
}
