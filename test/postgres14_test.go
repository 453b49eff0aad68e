package test

import (
	"slices"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/test/harness"
)

func postgres14(t *testing.T) *sandbox.Postgres {
	t.Helper()
	if !slices.Contains(sandbox.Majors(t), 14) {
		t.Skip("needs 14 in RELAY_TEST_MAJORS")
	}
	return postgresOf(t, 14, nil)
}

// PostgreSQL 14 sends no Relation message after a change of such a publication, so a leader that has skipped a table's rows
// goes on skipping them for a while.
func TestTableJoinsAllTablesOfPostgres14(t *testing.T) {
	t.Parallel()
	pg := postgres14(t)
	t.Run("after its first row", func(t *testing.T) {
		s := sceneOf(t, besideBillingOn(t, pg, "FOR ALL TABLES"))
		s.run()
		write(s.World, "billing", 1)
		s.Exec(`DELETE FROM billing.outbox`) // so that no earlier row calls for a repair
		s.WaitConfirmed()
		s.MustDo("slot", "create", withBilling)
		write(s.World, "billing", 2)
		says(t, "status", answer(s.World, "status", withBilling, "--relay="), "a table joined while the leader")
		s.stop()
		s.run(withBilling)
		s.MustDo("repair", "--yes", withBilling)
		s.ExpectIDs(eventIDs(2, 2))
	})
	t.Run("before its first row", func(t *testing.T) {
		s := sceneOf(t, besideBillingOn(t, pg, "FOR ALL TABLES"))
		s.run()
		s.MustDo("slot", "create", withBilling)
		write(s.World, "billing", 1)
		exits(t, s.relay, 6, "--table billing.outbox")
		s.stop()
		s.run(withBilling)
		s.ExpectIDs(eventIDs(1, 1))
		s.MustDo("status", withBilling, "--relay=")
	})
}

// The statistics of PostgreSQL 14 lag. A slot that has moved and seems to have decoded nothing would count as recreated.
func TestSlotOfPostgres14IsUsedRightAfterItsFirstEvent(t *testing.T) {
	t.Parallel()
	s := newScene(t, harness.Config{Postgres: postgres14(t)})
	table, err := outbox.ParseTable(s.Table)
	s.must(err)
	s.write(1)
	s.Exec(`SELECT FROM pg_stat_replication_slots`) // the server serves these figures for half a second
	s.Exec(`SELECT FROM pg_logical_slot_get_binary_changes($1, NULL, NULL, 'proto_version', '1', 'publication_names', $2)`, s.Slot, s.Publication)
	cfg := slot.Config{Slot: s.Slot, Publication: s.Publication, Tables: []outbox.Table{table}}
	state, err := slot.Inspect(t.Context(), s.Conn, cfg)
	if err != nil || state.MovedUnread(cfg) {
		t.Errorf("the slot looks unread: %+v, %v", state.Slot, err)
	}
}
