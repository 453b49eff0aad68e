package manual

import (
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// The manual's statement spares a healthy relay beside a long transaction, and other slots. It drops the slot of a relay that
// is stuck, and the automatic repair sends the gap.
func TestRecipeBoundsTheWAL(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	s := fixture.NewScene(t, harness.Config{
		ProductionTimeouts: true, Postgres: harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"}),
	})
	statement := strings.NewReplacer("outbox_relay", s.Slot, "50GB", "1MB").Replace(recipe(s, "postgres-providers.md", "SELECT CASE WHEN"))
	const twoMB = `INSERT INTO neighbour SELECT repeat('x', 1000) FROM generate_series(1, 2000)`
	write, migration := fixture.Neighbours(s.World), harness.InSession(t, s.World)
	s.Exec(`SELECT pg_create_logical_replication_slot('other', 'pgoutput')`)
	slots := func() string { return s.Text(`(SELECT count(*) FROM pg_replication_slots WHERE NOT temporary)`) }
	s.Deliver(2, fixture.Healing)

	migration(`BEGIN; ` + twoMB)
	fixture.NeighbourCommit(s.World, write)
	if s.Exec(statement); slots() != "2" {
		t.Fatal("a long transaction has cost a slot")
	}
	migration(`COMMIT`)

	s.NATSProxy.Freeze()
	s.Write(3)
	s.Exec(twoMB)
	sandbox.WaitFor(t, harness.Limit, "a scheduled run drops the slot", func() (bool, error) {
		_, err := s.Conn.Exec(t.Context(), statement)
		return err == nil, err
	})
	if slots() != "1" {
		t.Fatalf("%s slots are left, want the other one", slots())
	}
	s.Write(2)
	s.NATSProxy.Thaw()
	s.Relay.WaitLog("code=slot_repaired")
	s.Write(1)
	s.ExpectIDs(fixture.EventIDs(1, s.Written))
}

// The statement matches no row while the slot is small, so a role that may not end relay's session would fail only on
// the day of need. From PostgreSQL 16 on, the administrator is such a role.
func TestRecipeBoundsTheWALAsTheRoleThatThePageNames(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	page := section(t, reference.ManualPage(t, "postgres-providers.md"), "A bound on the WAL")
	role := regexp.MustCompile("Run it every minute as the role `(\\w+)`").FindStringSubmatch(page)
	statement := regexp.MustCompile(`SELECT CASE WHEN[^;]*;`).FindString(page)
	if role == nil {
		t.Fatal("the page names no role")
	}
	p := followChecklist(t, checklist{})
	p.more(20)

	scheduled := sandbox.Connect(t, shopURL(p.pg, role[1]))
	sandbox.WaitFor(t, harness.Limit, "a scheduled run drops the slot", func() (bool, error) {
		dropped, err := scheduled.Exec(t.Context(), strings.Replace(statement, "50GB", "-1", 1))
		return dropped.RowsAffected() == 1, err
	})
	sandbox.WaitFor(t, harness.Limit, "the slot is repaired", func() (bool, error) {
		return strings.Contains(p.log(), "code=slot_repaired"), nil
	})
	p.judge(aftermath{})
}
