package environment

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// replaceFunction gives the tour's database another built-in function. It is a new one, since PostgreSQL runs a built-in one
// whatever pg_proc has.
func (tr *tour) replaceFunction(name, arguments, definition string) {
	tr.Exec(`ALTER FUNCTION pg_catalog.` + name + arguments + ` RENAME TO built_in_` + name + `;
		CREATE FUNCTION pg_catalog.` + name + arguments + ` RETURNS ` + definition)
}

// onAurora returns a tour on an imitation: it has Aurora's sign, and refuses the functions about recovery and timelines.
func onAurora(t *testing.T) *tour {
	t.Helper()
	tr := newTour(t)
	refusal := tr.trap("currently not supported for Aurora", "0A000")
	tr.replaceFunction("pg_last_xact_replay_timestamp", "()", "timestamptz "+refusal)
	tr.replaceFunction("pg_last_wal_replay_lsn", "()", "pg_lsn "+refusal)
	tr.replaceFunction("pg_last_wal_receive_lsn", "()", "pg_lsn "+refusal)
	tr.replaceFunction("pg_walfile_name", "(pg_lsn)", "text "+refusal)
	tr.Exec(`DO $$BEGIN EXECUTE format('ALTER DATABASE %I SET rds.extensions = ''aurora_stat_utils, postgis''', current_database()); END$$`)
	tr.database = tr.Database
	return tr
}

func TestEveryCommandOnAurora(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	onAurora(t).take()
}

func TestAutomaticRepairOnAurora(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	tr := onAurora(t)
	tr.do("setup", 0, "")
	relay := tr.Start()
	fixture.Insert(tr.World, 1, 2)
	tr.WaitConfirmed()
	harness.Stopped(t, relay)
	tr.Exec(`SELECT pg_drop_replication_slot($1)`, tr.Slot)
	fixture.Insert(tr.World, 3, 4)
	tr.Start("--on-slot-lost=repair").WaitLog("slot_repaired")
	tr.ExpectIDs(fixture.EventIDs(1, 4))
}

func TestAuroraReaderIsCalledAStandby(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	tr := onAurora(t)
	tr.do("setup", 0, "")
	tr.replaceFunction("pg_is_in_recovery", "()", "boolean LANGUAGE sql AS 'SELECT true'")
	tr.do("status --relay=", 3, "standby")
	tr.do("doctor", 3, "standby")
	tr.do("slot list", 0, tr.Slot)
}
