package test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The manual's statement spares a healthy relay beside a long transaction, and other slots. It drops the slot of a relay that
// is stuck, and the automatic repair sends the gap.
func TestRecipeBoundsTheWAL(t *testing.T) {
	t.Parallel()
	s := newScene(t, harness.Config{
		ProductionTimeouts: true, Postgres: ownPostgres(t, map[string]string{"track_commit_timestamp": "on"}),
	})
	statement := strings.NewReplacer("outbox_relay", s.Slot, "50GB", "1MB").Replace(s.recipe("postgres-providers.md", "SELECT CASE WHEN"))
	const twoMB = `INSERT INTO neighbour SELECT repeat('x', 1000) FROM generate_series(1, 2000)`
	write, migration := neighbours(s.World), inSession(t, s.World)
	s.Exec(`SELECT pg_create_logical_replication_slot('other', 'pgoutput')`)
	slots := func() string { return s.text(`(SELECT count(*) FROM pg_replication_slots WHERE NOT temporary)`) }
	s.deliver(2, healing)

	migration(`BEGIN; ` + twoMB)
	neighbourCommit(s.World, write)
	if s.Exec(statement); slots() != "2" {
		t.Fatal("a long transaction has cost a slot")
	}
	migration(`COMMIT`)

	s.NATSProxy.Freeze()
	s.write(3)
	s.Exec(twoMB)
	sandbox.WaitFor(t, harness.Limit, "a scheduled run drops the slot", func() (bool, error) {
		_, err := s.Conn.Exec(t.Context(), statement)
		return err == nil, err
	})
	if slots() != "1" {
		t.Fatalf("%s slots are left, want the other one", slots())
	}
	s.write(2)
	s.NATSProxy.Thaw()
	s.relay.WaitLog("code=slot_repaired")
	s.write(1)
	s.ExpectIDs(eventIDs(1, s.written))
}

// The statement matches no row while the slot is small, so a role that may not end relay's session would fail only on
// the day of need. From PostgreSQL 16 on, the administrator is such a role.
func TestRecipeBoundsTheWALAsTheRoleThatThePageNames(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	page := section(t, manualPage(t, "postgres-providers.md"), "A bound on the WAL")
	role := regexp.MustCompile("Run it every minute as the role `(\\w+)`").FindStringSubmatch(page)
	statement := regexp.MustCompile(`SELECT CASE WHEN[^;]*;`).FindString(page)
	if role == nil {
		t.Fatal("the page names no role")
	}
	p := followChecklist(t, checklist{})
	p.more(20)

	scheduled := connectTo(t, shopURL(p.pg, role[1]))
	sandbox.WaitFor(t, harness.Limit, "a scheduled run drops the slot", func() (bool, error) {
		dropped, err := scheduled.Exec(t.Context(), strings.Replace(statement, "50GB", "-1", 1))
		return dropped.RowsAffected() == 1, err
	})
	sandbox.WaitFor(t, harness.Limit, "the slot is repaired", func() (bool, error) {
		return strings.Contains(p.log(), "code=slot_repaired"), nil
	})
	p.judge(aftermath{})
}
