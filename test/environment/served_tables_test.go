package environment

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func TestShortTableListIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := fixture.BesideBilling(t, "")
	w.MustDo("slot", "create", fixture.WithBilling)
	w.MustDo("slot", "create") // as the init container of an old pod would: it removes no table
	leader := w.Start(fixture.WithBilling)
	harness.Leads(t, leader)
	harness.Exits(t, w.Start(), 6, "--table billing.outbox")
	w.MustDo("verify")
	harness.Stopped(t, leader)

	write(w, "billing", 1)
	write(w, "orders", 2)
	harness.Exits(t, w.Start(), 6, "--table billing.outbox")
	w.Exec(`COMMENT ON PUBLICATION ` + fixture.Ident(w.Publication) + ` IS NULL`)
	w.Exec(`DELETE FROM relay_state.slots WHERE section = 'mark'`)
	harness.Exits(t, w.Start(), 6, "--table billing.outbox")
	leader = w.Start(fixture.WithBilling)
	w.ExpectIDs(fixture.EventIDs(1, 2))
	w.WaitConfirmed()
	harness.Stopped(t, leader)

	code, out, _ := w.Do("doctor")
	if code == 0 {
		t.Errorf("doctor: exit 0\n%s", out)
	}
	_, release, _ := strings.Cut(out, "relay slot release ")
	release, _, _ = strings.Cut(release, "\n")
	w.MustDo(strings.Fields("slot release " + fixture.WithoutPlaceholder(release))...)
	if code, _, errs := w.Do("slot", "release", "--relation=billing.typo"); code != 1 || !strings.Contains(errs, "does not serve") {
		t.Errorf("a table that is not served: exit %d, %s", code, errs)
	}
	write(w, "billing", 100)
	write(w, "orders", 3)
	leader = w.Start()
	w.ExpectIDs(fixture.EventIDs(1, 3))
	harness.Stopped(t, leader)
}

// The leader stops before the first row of a table that has just joined, also if it has skipped rows of it in this session.
func TestTableJoinsBesideLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, publication := range map[string]string{
		"own": "", "wider": "FOR TABLE orders.outbox, billing.outbox", "all tables": "FOR ALL TABLES",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := fixture.BesideBilling(t, publication)
			old := w.Start()
			write(w, "billing", 0)
			write(w, "orders", 1)
			w.WaitCount(1)
			w.WaitConfirmed()

			conn, last := harness.Connect(t, w), 1
			stop := fixture.Repeat(5*time.Millisecond, func() {
				last++
				if _, err := conn.Exec(t.Context(), `INSERT INTO orders.outbox VALUES ($1, 'x', '{}')`, fixture.EventID(last)); err != nil {
					t.Error(err)
				}
			})
			w.MustDo("slot", "create", fixture.WithBilling)
			stop()
			w.Exec(`BEGIN`)
			write(w, "orders", last+1)
			write(w, "billing", last+2)
			write(w, "orders", last+3)
			w.Exec(`COMMIT`)
			harness.Exits(t, old, 6, "--table billing.outbox")
			w.ExpectIDs(fixture.EventIDs(1, last+1))
			next := w.Start(fixture.WithBilling)
			w.ExpectIDs(fixture.EventIDs(1, last+3))
			harness.Stopped(t, next)
		})
	}
}

// Before that first row, only the leader's warning tells that it is going to stop.
func TestLeaderWarnsOfUnlistedTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := fixture.BesideBilling(t, "")
	leader := w.Start()
	harness.Leads(t, leader)
	w.MustDo("slot", "create", fixture.WithBilling)
	leader.WaitLog("table_unlisted")
	write(w, "orders", 1)
	w.ExpectIDs(fixture.EventIDs(1, 1))
	harness.Stopped(t, leader)
	if harness.Lines(leader.Log(), "WARN", "table_unlisted", "--table billing.outbox") != 1 {
		t.Error("want one warning, with the flag for the table")
	}
}

// The catalogue no longer shows the table under the name that the slot knows, and its row is still in the WAL.
func TestPendingRowOfUnlistedTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const row = `INSERT INTO billing.%s VALUES ('00000000-0000-7000-8000-000000000001', 'x', '{}');`
	for table, statements := range map[string]string{
		"outbox":  row + `DROP TABLE billing.outbox`,
		"renamed": `ALTER TABLE billing.outbox RENAME TO renamed;` + row,
	} {
		t.Run(table, func(t *testing.T) {
			t.Parallel()
			w := fixture.BesideBilling(t, "")
			w.MustDo("slot", "create", fixture.WithBilling)
			w.Exec(strings.Replace(statements, "%s", table, 1))
			write(w, "orders", 2)
			harness.Exits(t, w.Start(), 6, "--table billing."+table)
			relay := w.Start("--table=billing." + table)
			w.ExpectIDs(fixture.EventIDs(1, 2))
			harness.Stopped(t, relay)
		})
	}
}

// In a wider publication a relay can deliver a table without slot create. From then on the slot serves it.
func TestLeaderRecordsItsTables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := fixture.BesideBilling(t, "FOR ALL TABLES")
	relay := w.Start("--table=*.outbox")
	harness.Leads(t, relay)
	harness.Stopped(t, relay)
	harness.Exits(t, w.Start(), 6, "--table billing.outbox")
}

func TestRepairNeedsAllTablesForNewSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := fixture.BesideBilling(t, "")
	w.MustDo("slot", "create", fixture.WithBilling)
	write(w, "billing", 1)
	w.MustDo("slot", "drop", "--force")
	code, _, errs := w.Do("repair", "--yes")
	if code == 0 {
		t.Error("repair: exit 0")
	}
	harness.Says(t, "repair", errs, "--table billing.outbox")
	w.MustDo("repair", "--yes", fixture.WithBilling)
	w.ExpectIDs(fixture.EventIDs(1, 1))
}
