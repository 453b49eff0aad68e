package upgrade

import (
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/releases"
)

// inheritsEvidence has a release store a set-up, compact its ledger and store a horizon, in a work queue, where the ledger is
// the only evidence. Then the versions lead in turns, and each prunes: neither may delete the row of an undelivered event.
//
//	1 to 4   delivered by the release, and compacted if it does that
//	5, 6     delivered by the release
//	7        sent by the present version's automatic repair
//	8        delivered by the present version
//	9        skipped by a slot that somebody has advanced
//	10, 11   delivered by the release, and by the present version
func inheritsEvidence(t *testing.T, release releases.Release, old string) {
	s := fixture.NewScene(t, harness.Config{
		ProductionTimeouts: true, Postgres: harness.OwnPostgres(t, nil), DDL: []string{}, NoSlot: true, Stream: harness.AsWorkQueue,
	})
	w := s.World
	harness.Output(t, w, old, "outbox", "create")
	harness.Output(t, w, old, "slot", "create")
	startOld := func(flags ...string) *harness.Relay {
		return w.StartProgram(old, append([]string{"run", "--listen="}, flags...)...)
	}
	s.Relay = startOld()
	s.Deliver(4)
	s.Stop()
	if release.Is("0.3.0") { // later ones do not compact
		s.Exec(`DELETE FROM relay_state.ledger WHERE acked`) // so the comparison learns something, and rewrites the ledger
		harness.Output(t, w, old, "repair", "--yes")
		s.Await(`EXISTS (SELECT FROM relay_state.ledger WHERE NOT acked AND octet_length(entries) > 0)`)
	}
	s.Relay = startOld()
	s.Deliver(2)
	s.Stop()
	s.Relay = startOld("--audit-every=100ms")
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon' AND (value->>'sequence')::int = 6)`)
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'setup')`)
	s.Consume(0)
	s.Expect(0, fixture.Reply{"expired": 6}, "verify")

	s.LoseSlot(1)
	s.Relay = s.Start(fixture.Healing)
	s.Relay.WaitLog("sent=1 rolled_back=0")
	s.Deliver(1)
	s.Stop()
	s.Write(1)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)

	s.Relay = s.Start()
	harness.Leads(t, s.Relay)
	standby := startOld()
	standby.WaitLog("standing by")
	s.Relay.Stop()
	s.Relay = standby
	harness.Leads(t, standby)
	s.Deliver(1)
	prune := w.StartProgram(old, s.PruneAll()...)
	if code := prune.Exit(); code != 0 && code != 3 { // it may report the missing event
		t.Fatalf("the release's prune: exit %d\n%s", code, prune.Log())
	}
	s.Await(`EXISTS (SELECT FROM outbox WHERE id = $1)`, fixture.EventID(9))
	s.Stop()

	s.Deliver(1)
	s.PruneKeeps(9, 9)
	s.Expect(0, fixture.Reply{"sent": 1}, "repair", "--yes")
	if last := s.LastSequence(); last != 11 {
		t.Errorf("the stream has stored %d messages for 11 events", last)
	}
	s.MustDo(s.PruneAll()...)
	fixture.ExpectKept(t, w)
}

// inheritsInterruptedRepair has a release's manual repair stop while it sends rows in doubt. Its receipts then follow the
// holes of the failover, so only the journal tells the present version to send the rest unasked.
func inheritsInterruptedRepair(t *testing.T, old string) {
	pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	s := fixture.NewScene(t, harness.Config{ProductionTimeouts: true, Postgres: pg, Stream: harness.AsWorkQueue})
	s.Deliver(3, fixture.NoAudit)
	s.Stop()
	s.CreatedAt = "now() - interval '1 s' + i * interval '1 us'"
	s.Write(2)
	s.Write(fixture.BeyondWindow)
	fixture.ChangeFor(t, pg.Backup, s)
	s.DeliverOnly(2) // the failover loses their receipts
	worker := s.StartWorker()
	s.AwaitCount(0)
	fixture.ChangeFor(t, pg.Restore)
	fixture.ChangeFor(t, pg.Promote, s)
	s.AwaitAge(200 * time.Millisecond) // the duplicate window

	var repair *harness.Relay
	s.HoldSupply(fixture.HeldAfter, func() { repair = s.StartProgram(old, "repair", "--yes") })
	if code := repair.Terminate(); code != 1 {
		t.Fatalf("the release's repair: exit %d", code)
	}
	s.PGProxy.Release()
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'heal' AND value ? 'recent_after')`)
	s.Await(`NOT EXISTS (SELECT FROM pg_replication_slots WHERE temporary)`)

	s.Expect(0, nil, "repair", "--yes")
	s.HasReceived(worker, slices.Concat(fixture.EventIDs(1, 5), fixture.EventIDs(4, s.Written)))
}

// inheritsRollback has a release find a rollback. No later comparison finds it again, so the present version can list
// its events only by the stored range, which its own writes must keep for the release.
func inheritsRollback(t *testing.T, old string) {
	pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	s := fixture.NewScene(t, harness.Config{ProductionTimeouts: true, Postgres: pg})
	s.Deliver(2)
	s.Stop()
	fixture.ChangeFor(t, pg.Backup, s)
	s.Deliver(3)
	s.Stop()
	fixture.ChangeFor(t, pg.Restore)
	fixture.ChangeFor(t, pg.Promote, s)
	repair := harness.Output(t, s.World, old, "repair", "--yes")
	harness.Says(t, "the release's repair", repair, "code=events_rolled_back events=3")

	s.Deliver(1)
	s.MustDo("repair", "--yes")
	for _, version := range []string{"", old} {
		status := harness.Output(t, s.World, version, "status", "--relay=")
		harness.Says(t, "status", status, "has rolled back 3 stored events", "--since 3 --until 5")
	}
}
