package environment

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func postgres14(t *testing.T) *sandbox.Postgres {
	t.Helper()
	if !slices.Contains(sandbox.Majors(t), 14) {
		t.Skip("needs 14 in RELAY_TEST_MAJORS")
	}
	return harness.PostgresOf(t, 14, nil)
}

// PostgreSQL 14 sends no Relation message after a change of such a publication, and a leader that has skipped a table's rows
// needs one to decide again.
func TestTableJoinsAllTablesOfPostgres14(t *testing.T) {
	t.Parallel()
	pg := postgres14(t)
	for name, ddl := range map[string]string{
		"plain": `ALTER TABLE billing.outbox SET (fillfactor = 90)`,
		"partitioned": `DROP TABLE billing.outbox;
			CREATE TABLE billing.outbox (LIKE orders.outbox INCLUDING ALL) PARTITION BY HASH (id);
			CREATE TABLE billing.part PARTITION OF billing.outbox FOR VALUES WITH (MODULUS 1, REMAINDER 0) WITH (fillfactor = 90)`,
	} {
		t.Run(name, func(t *testing.T) {
			s := fixture.SceneOf(t, fixture.BesideBillingOn(t, pg, "FOR ALL TABLES WITH (publish_via_partition_root)"))
			s.Exec(ddl)
			s.Run()
			write(s.World, "billing", 1)
			s.Exec(`DELETE FROM billing.outbox`) // so that no earlier row calls for a repair
			s.WaitConfirmed()
			s.MustDo("slot", "create", fixture.WithBilling)
			write(s.World, "billing", 2)
			harness.Exits(t, s.Relay, 6, "--table billing.outbox")
			s.Stop()
			s.Run(fixture.WithBilling)
			s.ExpectIDs(fixture.EventIDs(2, 2))
			s.MustDo("status", fixture.WithBilling, "--relay=")
			s.Await(`EXISTS (SELECT FROM pg_class WHERE relnamespace = 'billing'::regnamespace AND reloptions = '{fillfactor=90}')`)
		})
	}
}

// A managed service lets a role own such a publication without owning every table.
func TestTableOfAnotherOwnerJoinsAllTablesOfPostgres14(t *testing.T) {
	t.Parallel()
	s := fixture.SceneOf(t, fixture.BesideBillingOn(t, postgres14(t), "FOR ALL TABLES"))
	s.Exec(`CREATE TABLE outbox ()`) // for fixture.LeastRole
	role, as := fixture.LeastRole(t, s.World)
	s.Exec(`ALTER ROLE ` + role + ` SUPERUSER; ALTER PUBLICATION ` + s.Publication + ` OWNER TO ` + role + `;
		ALTER ROLE ` + role + ` NOSUPERUSER; GRANT pg_read_all_data, pg_write_all_data TO ` + role)
	s.Run()
	s.MustDo("slot", "create", fixture.WithBilling, as)
	harness.Says(t, "status", harness.Answer(s.World, "status", fixture.WithBilling, "--relay="), "a table joined while the leader")
	s.Stop()
}

func TestOwnerLetsATableJoinAllTablesOfPostgres14(t *testing.T) {
	t.Parallel()
	s := fixture.SceneOf(t, fixture.BesideBillingOn(t, postgres14(t), "FOR ALL TABLES"))
	s.Exec(`CREATE TABLE outbox ()`) // for fixture.LeastRole
	role, as := fixture.LeastRole(t, s.World)
	s.Exec(`GRANT pg_read_all_data TO ` + role)
	s.Run()
	write(s.World, "billing", 1)
	s.WaitConfirmed()
	var created struct {
		OwnerSQL string `json:"owner_sql"`
	}
	s.Must(json.Unmarshal([]byte(s.MustDo("slot", "create", "--json", fixture.WithBilling, as)), &created))
	s.Exec(created.OwnerSQL) // for the owner of this publication, which must be a superuser
	write(s.World, "billing", 2)
	harness.Exits(t, s.Relay, 6, "--table billing.outbox")
}

// The statistics of PostgreSQL 14 lag. A slot that has passed an event and seems to have decoded nothing would count as recreated.
func TestSessionOfPostgres14EndsRightAfterTheFirstEvent(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{Postgres: postgres14(t)})
	s.Write(1)
	s.AwaitAge(600 * time.Millisecond) // so the relay's first query gets new statistics, which the server then serves for 500 ms
	s.Run()
	s.Exec(`SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1`, s.Slot)
	s.Relay.WaitLog("code=session_ended")
	s.Deliver(1)
	s.MustDo("status", "--relay=")
}
