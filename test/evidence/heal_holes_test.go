package evidence

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Each scene has stored seven events, of which the new primary has the first five, and the receipts of three.
func TestHealWhenMessagesAreGone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	inWindow := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: asLongWorkQueue})
	afterWindow := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: harness.AsWorkQueue})
	expired := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: harness.LimitAge})
	byHand := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: asLongWorkQueue})
	recreated := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: asLongWorkQueue})
	all := []*fixture.Scene{inWindow, afterWindow, expired, byHand, recreated}
	for _, s := range all {
		s.Deliver(3, fixture.NoAudit)
		s.Stop()
		s.Write(2)
	}
	fixture.ChangeFor(t, pg.Backup, all...)
	for _, s := range all {
		s.Deliver(2, fixture.NoAudit)
		s.Stop()
		if s == expired {
			s.AwaitCount(0)
		} else {
			s.Consume(0)
		}
	}
	predicts(inWindow, `yes"`)
	fixture.ChangeFor(t, pg.Restore)
	fixture.ChangeFor(t, pg.Promote, all...)
	inWindow.AwaitAge(200 * time.Millisecond)
	for _, s := range all {
		s.Write(3)
		s.Expect(3, fixture.Reply{"expired": 3, "unknown": 2, "missing": 3}, "verify")
	}

	if pg.Major() >= 15 { // see needsSightings
		recreated.CreateSlotBySQL() // as Patroni does; beside a slot the holes leave all five rows unknown
	}
	for s, logged := range map[*fixture.Scene]string{inWindow: "sent=3 ", recreated: "sent=3 ", afterWindow: "sent=5 ", expired: "sent=5 "} {
		s.Run(fixture.Healing)
		if s == inWindow || s == recreated {
			harness.Says(t, "the log", s.Relay.Log(), logged, "possible_duplicates=0")
		} else {
			harness.Says(t, "the log", s.Relay.Log(), logged, "possible_duplicates=2")
		}
		s.Expect(0, fixture.Reply{"unknown": 0}, "verify")
		s.Stop()
	}
	byHand.Expect(0, fixture.Reply{"sent": 3, "possible_duplicates": 0}, "repair", "--yes")
	for s, want := range map[*fixture.Scene][]string{
		inWindow: fixture.EventIDs(8, 10), byHand: fixture.EventIDs(8, 10), recreated: fixture.EventIDs(8, 10),
		afterWindow: append(fixture.EventIDs(4, 5), fixture.EventIDs(8, 10)...),
	} {
		s.Must(harness.Difference(want, remaining(s, 7)))
	}
}

// The stream then shows only that something was stored while this server was a primary without a slot.
func TestKilledRepairIsNoSecondPrimary(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil)
	s := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: asLongWorkQueue})
	s.Deliver(3, fixture.NoAudit)
	s.Stop()
	s.Write(2)
	fixture.ChangeFor(t, pg.Backup, s)
	s.Deliver(2, fixture.NoAudit)
	s.Stop()
	s.Consume(0)
	fixture.ChangeFor(t, pg.Restore)
	fixture.ChangeFor(t, pg.Promote, s)
	s.Write(3)

	s.Exec(`BEGIN; LOCK TABLE relay_state.ledger IN SHARE MODE`) // the repair sends, and cannot record that
	repair := s.StartCommand("repair", "--yes")
	s.AwaitCount(3)
	repair.Crash()
	s.Exec(`SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()
		AND backend_type IN ('client backend', 'walsender'); COMMIT`)
	s.Consume(0)
	s.Expect(0, fixture.Reply{"sent": 0}, "repair", "--yes")
	if last := s.LastSequence(); last != 10 {
		t.Errorf("the stream has had %d messages, want each of the 10 events once", last)
	}
}

// The application writes before anybody has advanced the sequence, and goes on after the refusal.
func TestReissuedIDsTakeOneStatement(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	kept, consumed, late := numberedScene(t, pg, nil), numberedScene(t, pg, asLongWorkQueue), numberedScene(t, pg, nil)
	zoneless := numberedScene(t, pg, asLongWorkQueue)
	zoneless.Exec(`ALTER TABLE outbox ALTER created_at TYPE timestamp`)
	all := []*fixture.Scene{kept, consumed, zoneless, late}
	deliver := func(n int) {
		for _, s := range all {
			writeNumbered(s, n)
			s.Run(fixture.NoAudit)
			s.Stop()
		}
	}
	deliver(1)
	fixture.ChangeFor(t, pg.Backup, all...)
	kept.Exec(`SELECT pg_switch_wal()`)
	deliver(20)
	consumed.Consume(0)
	zoneless.Consume(0)
	fixture.ChangeFor(t, pg.Restore)
	fixture.ChangeFor(t, pg.Promote, all...)
	kept.Exec(`SELECT pg_switch_wal(); CREATE TEMP TABLE other (); DROP TABLE other; SELECT pg_switch_wal()`) // positions do not go back
	kept.AwaitAge(200 * time.Millisecond)

	for _, s := range all {
		writeNumbered(s, 5)
		refusal := exits5(s, "up to 20 stored events, whose numeric ids can be issued again", fixture.Healing)
		writeNumbered(s, 5)
		if s == late { // the repair parks the rows, and prints a statement that names them
			_, plan, _ := s.Do("repair", "--dry-run")
			_, advice, _ := s.Do("repair", "--yes")
			if harness.Says(t, "the plan", plan, "BETWEEN"); strings.Contains(advice, "BETWEEN") {
				t.Errorf("pasted after the repair, this would renumber delivered events:\n%s", advice)
			}
			for _, statement := range regexp.MustCompile(`(?m)^(SELECT setval|WITH ).*;$`).FindAllString(advice, -1) {
				fixture.TypeInto(t, s.World, statement)
			}
		} else {
			followFix(s, refusal)
		}
		s.Run(fixture.Healing)
		var ids []string
		s.Must(s.Conn.QueryRow(t.Context(), `SELECT array_agg(id::text ORDER BY id) FROM outbox WHERE id > 21`).Scan(&ids))
		if s.Must(harness.Difference(ids, remaining(s, 21))); len(ids) != 10 {
			t.Fatalf("the new events have the ids %v", ids)
		}
		s.Expect(0, fixture.Reply{"id_reused": 0}, "verify")
		s.Stop()
	}
}

// The standby has a backlog, but not its receipts, so its sequence is far from the last receipt without having been advanced.
func TestBacklogIsNotTakenForAnAdvancedSequence(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	s := numberedScene(t, pg, asLongWorkQueue)
	writeNumbered(s, 1)
	s.Run(fixture.NoAudit)
	s.Stop()
	standby, err := pg.StartStandby(t.Context())
	s.Must(err)
	t.Cleanup(func() { s.Must(standby.Close()) })
	s.Conn = harness.Connect(t, s.World)
	writeNumbered(s, 1500)
	primary, end := s.Conn, s.Text(`pg_current_wal_flush_lsn()`)
	next := sandbox.Connect(t, strings.Replace(s.Database, pg.Addr(), standby.Addr(), 1))
	s.Conn = next
	s.Await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	s.Exec(`ALTER SYSTEM SET primary_conninfo = ''`)
	s.Exec(`SELECT pg_reload_conf()`)
	s.Await(`NOT EXISTS (SELECT FROM pg_stat_wal_receiver)`)

	s.Conn = primary
	writeNumbered(s, 5)
	s.Run(fixture.NoAudit)
	s.Stop()
	s.Consume(0)
	s.Must(standby.TakeOver(t.Context()))
	s.PGProxy.SetTarget(standby.Addr())
	s.Conn = next
	s.AwaitAge(200 * time.Millisecond)
	writeNumbered(s, 5)

	followFix(s, exits5(s, "numeric ids can be issued again", fixture.Healing), "--database-url="+next.Config().ConnString())
	var ids []string
	s.Must(s.Conn.QueryRow(t.Context(), `SELECT array_agg(id::text ORDER BY id) FROM outbox WHERE id > 1506`).Scan(&ids))
	if s.Must(harness.Difference(ids, remaining(s, 1506))); len(ids) != 5 {
		t.Fatalf("the new events have the ids %v", ids)
	}
}
