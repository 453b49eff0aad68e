package manual

import (
	"fmt"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The slot is dropped while no relay runs, and the next one recreates it.
func TestProcedureLostSlot(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	p := followChecklist(t, checklist{})
	p.more(10)
	p.stopRelays()
	p.await("NOT EXISTS (SELECT FROM pg_replication_slots WHERE active)")
	p.exec("SELECT pg_drop_replication_slot('outbox_relay')")
	p.outlastDuplicateWindow()
	p.more(10)
	p.succeeds("relay setup --on-slot-lost repair") // as the Job of the Kubernetes manifests does, with relay's own role
	p.startRelays()
	p.judge(aftermath{})
}

// NATS is down for so long that PostgreSQL invalidates the slot. Nobody touches the relays.
func TestProcedureInvalidatedSlot(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, major := range sandbox.Majors(t) {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			p := followChecklist(t, checklist{postgres: emptyPostgres(t, major)})
			p.more(20)
			p.outlastDuplicateWindow()
			p.broker.Stop()
			bound := p.column(p.pool, "SHOW max_slot_wal_keep_size")[0]
			p.must(p.pg.Set(t.Context(), "max_slot_wal_keep_size", "16MB"))
			sandbox.WaitFor(t, harness.Limit, "the slot is invalidated", func() (bool, error) {
				p.more(1) // an empty segment is not switched
				p.exec("SELECT pg_switch_wal()")
				p.exec("CHECKPOINT")
				return len(p.column(p.pool, "SELECT slot_name::text FROM pg_replication_slots WHERE wal_status = 'lost'")) > 0, nil
			})
			p.must(p.pg.Set(t.Context(), "max_slot_wal_keep_size", bound))
			p.more(20)
			p.must(p.broker.Start(t.Context()))
			p.judge(aftermath{})
			harness.Says(t, "the log", p.log(), "slot_repaired")
		})
	}
}

// A view keeps the former name for the writers, and relay's own role takes the steps.
func TestProcedureRenameTable(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	p := followChecklist(t, checklist{})
	p.more(10)
	p.stopRelays()
	p.outlastDuplicateWindow()
	p.more(10)
	p.open("tables.md", "Rename a table")
	p.exec(p.quoted("DO $$") + " CREATE VIEW outbox AS TABLE events_outbox; GRANT ALL ON outbox TO app")
	p.more(10)
	setup := p.quoted("relay setup")
	p.outputHas("relay status", 3, "was renamed to public.events_outbox", "--table public.events_outbox --change-setup")
	p.succeeds(setup)
	p.startRelays()
	p.succeeds("relay verify")

	p.stopRelays() // the migration is rolled back
	p.more(10)
	p.exec("DROP VIEW outbox; ALTER TABLE events_outbox RENAME TO outbox")
	p.succeeds(strings.Replace(setup, "events_outbox", "outbox", 1))
	p.startRelays()
	p.judge(aftermath{})
}
