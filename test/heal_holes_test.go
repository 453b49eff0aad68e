package test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// Each scene has stored seven events, of which the new primary has the first five, and the receipts of three.
func TestHealWhenMessagesAreGone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	inWindow := newScene(t, harness.Config{Postgres: pg, Stream: asLongWorkQueue})
	afterWindow := newScene(t, harness.Config{Postgres: pg, Stream: asWorkQueue})
	expired := newScene(t, harness.Config{Postgres: pg, Stream: limitAge})
	byHand := newScene(t, harness.Config{Postgres: pg, Stream: asLongWorkQueue})
	recreated := newScene(t, harness.Config{Postgres: pg, Stream: asLongWorkQueue})
	all := []*scene{inWindow, afterWindow, expired, byHand, recreated}
	for _, s := range all {
		s.deliver(3, noAudit)
		s.stop()
		s.write(2)
	}
	changeFor(t, pg.Backup, all...)
	for _, s := range all {
		s.deliver(2, noAudit)
		s.stop()
		if s == expired {
			s.awaitCount(0)
		} else {
			s.consume(0)
		}
	}
	inWindow.predicts(`yes"`)
	changeFor(t, pg.Restore)
	changeFor(t, pg.Promote, all...)
	inWindow.awaitAge(200 * time.Millisecond)
	for _, s := range all {
		s.write(3)
		s.expect(3, reply{"expired": 3, "unknown": 2, "missing": 3}, "verify")
	}

	if pg.Major() >= 15 { // see needsSightings
		recreated.createSlotBySQL() // as Patroni does; beside a slot the holes leave all five rows unknown
	}
	for s, logged := range map[*scene]string{inWindow: "sent=3 ", recreated: "sent=3 ", afterWindow: "sent=5 ", expired: "sent=5 "} {
		s.run(healing)
		if s == inWindow || s == recreated {
			says(t, "the log", s.relay.Log(), logged, "possible_duplicates=0")
		} else {
			says(t, "the log", s.relay.Log(), logged, "possible_duplicates=2")
		}
		s.expect(0, reply{"unknown": 0}, "verify")
		s.stop()
	}
	byHand.expect(0, reply{"sent": 3, "possible_duplicates": 0}, "repair", "--yes")
	for s, want := range map[*scene][]string{
		inWindow: eventIDs(8, 10), byHand: eventIDs(8, 10), recreated: eventIDs(8, 10),
		afterWindow: append(eventIDs(4, 5), eventIDs(8, 10)...),
	} {
		s.must(harness.Difference(want, s.remaining(7)))
	}
}

// The stream then shows only that something was stored while this server was a primary without a slot.
func TestKilledRepairIsNoSecondPrimary(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, nil)
	s := newScene(t, harness.Config{Postgres: pg, Stream: asLongWorkQueue})
	s.deliver(3, noAudit)
	s.stop()
	s.write(2)
	changeFor(t, pg.Backup, s)
	s.deliver(2, noAudit)
	s.stop()
	s.consume(0)
	changeFor(t, pg.Restore)
	changeFor(t, pg.Promote, s)
	s.write(3)

	s.Exec(`BEGIN; LOCK TABLE relay_state.ledger IN SHARE MODE`) // the repair sends, and cannot record that
	repair := s.StartCommand("repair", "--yes")
	s.awaitCount(3)
	repair.Crash()
	s.Exec(`SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()
		AND backend_type IN ('client backend', 'walsender'); COMMIT`)
	s.consume(0)
	s.expect(0, reply{"sent": 0}, "repair", "--yes")
	if last := s.lastSequence(); last != 10 {
		t.Errorf("the stream has had %d messages, want each of the 10 events once", last)
	}
}

// The application writes before anybody has advanced the sequence, and goes on after the refusal.
func TestReissuedIDsTakeOneStatement(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	kept, consumed, late := numberedScene(t, pg, nil), numberedScene(t, pg, asLongWorkQueue), numberedScene(t, pg, nil)
	zoneless := numberedScene(t, pg, asLongWorkQueue)
	zoneless.Exec(`ALTER TABLE outbox ALTER created_at TYPE timestamp`)
	all := []*scene{kept, consumed, zoneless, late}
	deliver := func(n int) {
		for _, s := range all {
			s.writeNumbered(n)
			s.run(noAudit)
			s.stop()
		}
	}
	deliver(1)
	changeFor(t, pg.Backup, all...)
	kept.Exec(`SELECT pg_switch_wal()`)
	deliver(20)
	consumed.consume(0)
	zoneless.consume(0)
	changeFor(t, pg.Restore)
	changeFor(t, pg.Promote, all...)
	kept.Exec(`SELECT pg_switch_wal(); CREATE TEMP TABLE other (); DROP TABLE other; SELECT pg_switch_wal()`) // positions do not go back
	kept.awaitAge(200 * time.Millisecond)

	for _, s := range all {
		s.writeNumbered(5)
		refusal := s.exits5("up to 20 stored events, whose numeric ids can be issued again", healing)
		s.writeNumbered(5)
		if s == late { // the repair parks the rows, and prints a statement that names them
			_, plan, _ := s.Do("repair", "--dry-run")
			_, advice, _ := s.Do("repair", "--yes")
			if says(t, "the plan", plan, "BETWEEN"); strings.Contains(advice, "BETWEEN") {
				t.Errorf("pasted after the repair, this would renumber delivered events:\n%s", advice)
			}
			for _, statement := range regexp.MustCompile(`(?m)^(SELECT setval|WITH ).*;$`).FindAllString(advice, -1) {
				typeInto(t, s.World, statement)
			}
		} else {
			s.followFix(refusal)
		}
		s.run(healing)
		var ids []string
		s.must(s.Conn.QueryRow(t.Context(), `SELECT array_agg(id::text ORDER BY id) FROM outbox WHERE id > 21`).Scan(&ids))
		if s.must(harness.Difference(ids, s.remaining(21))); len(ids) != 10 {
			t.Fatalf("the new events have the ids %v", ids)
		}
		s.expect(0, reply{"id_reused": 0}, "verify")
		s.stop()
	}
}

// The standby has a backlog, but not its receipts, so its sequence is far from the last receipt without having been advanced.
func TestBacklogIsNotTakenForAnAdvancedSequence(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	s := numberedScene(t, pg, asLongWorkQueue)
	s.writeNumbered(1)
	s.run(noAudit)
	s.stop()
	standby, err := pg.StartStandby(t.Context())
	s.must(err)
	t.Cleanup(func() { s.must(standby.Close()) })
	s.Conn = connect(t, s.World)
	s.writeNumbered(1500)
	primary, end := s.Conn, s.text(`pg_current_wal_flush_lsn()`)
	next := connectTo(t, strings.Replace(s.Database, pg.Addr(), standby.Addr(), 1))
	s.Conn = next
	s.await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	s.Exec(`ALTER SYSTEM SET primary_conninfo = ''`)
	s.Exec(`SELECT pg_reload_conf()`)
	s.await(`NOT EXISTS (SELECT FROM pg_stat_wal_receiver)`)

	s.Conn = primary
	s.writeNumbered(5)
	s.run(noAudit)
	s.stop()
	s.consume(0)
	s.must(standby.TakeOver(t.Context()))
	s.PGProxy.SetTarget(standby.Addr())
	s.Conn = next
	s.awaitAge(200 * time.Millisecond)
	s.writeNumbered(5)

	s.followFix(s.exits5("numeric ids can be issued again", healing), "--database-url="+next.Config().ConnString())
	var ids []string
	s.must(s.Conn.QueryRow(t.Context(), `SELECT array_agg(id::text ORDER BY id) FROM outbox WHERE id > 1506`).Scan(&ids))
	if s.must(harness.Difference(ids, s.remaining(1506))); len(ids) != 5 {
		t.Fatalf("the new events have the ids %v", ids)
	}
}
