package test

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

func TestShortTableListIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := besideBilling(t, "")
	w.MustDo("slot", "create", withBilling)
	w.MustDo("slot", "create") // as the init container of an old pod would: it removes no table
	leader := w.Start(withBilling)
	leads(t, leader)
	exits(t, w.Start(), 6, "--table billing.outbox")
	w.MustDo("verify")
	stopped(t, leader)

	write(w, "billing", 1)
	write(w, "orders", 2)
	exits(t, w.Start(), 6, "--table billing.outbox")
	w.Exec(`COMMENT ON PUBLICATION ` + ident(w.Publication) + ` IS NULL`)
	w.Exec(`DELETE FROM relay_state.slots WHERE section = 'mark'`)
	exits(t, w.Start(), 6, "--table billing.outbox")
	leader = w.Start(withBilling)
	w.ExpectIDs(eventIDs(1, 2))
	w.WaitConfirmed()
	stopped(t, leader)

	code, out, _ := w.Do("doctor")
	if code == 0 {
		t.Errorf("doctor: exit 0\n%s", out)
	}
	_, release, _ := strings.Cut(out, "relay slot release ")
	release, _, _ = strings.Cut(release, "\n")
	w.MustDo(strings.Fields("slot release " + withoutPlaceholder(release))...)
	if code, _, errs := w.Do("slot", "release", "--relation=billing.typo"); code != 1 || !strings.Contains(errs, "does not serve") {
		t.Errorf("a table that is not served: exit %d, %s", code, errs)
	}
	write(w, "billing", 100)
	write(w, "orders", 3)
	leader = w.Start()
	w.ExpectIDs(eventIDs(1, 3))
	stopped(t, leader)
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
			w := besideBilling(t, publication)
			old := w.Start()
			write(w, "billing", 0)
			write(w, "orders", 1)
			w.WaitCount(1)
			w.WaitConfirmed()

			conn, last := connect(t, w), 1
			stop := repeat(5*time.Millisecond, func() {
				last++
				if _, err := conn.Exec(t.Context(), `INSERT INTO orders.outbox VALUES ($1, 'x', '{}')`, eventID(last)); err != nil {
					t.Error(err)
				}
			})
			w.MustDo("slot", "create", withBilling)
			stop()
			w.Exec(`BEGIN`)
			write(w, "orders", last+1)
			write(w, "billing", last+2)
			write(w, "orders", last+3)
			w.Exec(`COMMIT`)
			exits(t, old, 6, "--table billing.outbox")
			w.ExpectIDs(eventIDs(1, last+1))
			next := w.Start(withBilling)
			w.ExpectIDs(eventIDs(1, last+3))
			stopped(t, next)
		})
	}
}

// Before that first row, only the leader's warning tells that it is going to stop.
func TestLeaderWarnsOfUnlistedTable(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := besideBilling(t, "")
	leader := w.Start()
	leads(t, leader)
	w.MustDo("slot", "create", withBilling)
	leader.WaitLog("table_unlisted")
	write(w, "orders", 1)
	w.ExpectIDs(eventIDs(1, 1))
	stopped(t, leader)
	if lines(leader.Log(), "WARN", "table_unlisted", "--table billing.outbox") != 1 {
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
			w := besideBilling(t, "")
			w.MustDo("slot", "create", withBilling)
			w.Exec(strings.Replace(statements, "%s", table, 1))
			write(w, "orders", 2)
			exits(t, w.Start(), 6, "--table billing."+table)
			relay := w.Start("--table=billing." + table)
			w.ExpectIDs(eventIDs(1, 2))
			stopped(t, relay)
		})
	}
}

// In a wider publication a relay can deliver a table without slot create. From then on the slot serves it.
func TestLeaderRecordsItsTables(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := besideBilling(t, "FOR ALL TABLES")
	relay := w.Start("--table=*.outbox")
	leads(t, relay)
	stopped(t, relay)
	exits(t, w.Start(), 6, "--table billing.outbox")
}

func TestRepairNeedsAllTablesForNewSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := besideBilling(t, "")
	w.MustDo("slot", "create", withBilling)
	write(w, "billing", 1)
	w.MustDo("slot", "drop", "--force")
	code, _, errs := w.Do("repair", "--yes")
	if code == 0 {
		t.Error("repair: exit 0")
	}
	says(t, "repair", errs, "--table billing.outbox")
	w.MustDo("repair", "--yes", withBilling)
	w.ExpectIDs(eventIDs(1, 1))
}
