package test

import (
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/test/harness"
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
func inheritsEvidence(t *testing.T, release, old string) {
	s := newScene(t, harness.Config{
		ProductionTimeouts: true, Postgres: ownPostgres(t, nil), DDL: []string{}, NoSlot: true, Stream: asWorkQueue,
	})
	w := s.World
	output(t, w, old, "outbox", "create")
	output(t, w, old, "slot", "create")
	startOld := func(flags ...string) *harness.Relay {
		return w.StartProgram(old, append([]string{"run", "--listen="}, flags...)...)
	}
	s.relay = startOld()
	s.deliver(4)
	s.stop()
	if release == "be3f051" { // later ones do not compact
		s.Exec(`DELETE FROM relay_state.ledger WHERE acked`) // so the comparison learns something, and rewrites the ledger
		output(t, w, old, "repair", "--yes")
		s.await(`EXISTS (SELECT FROM relay_state.ledger WHERE NOT acked AND octet_length(entries) > 0)`)
	}
	s.relay = startOld()
	s.deliver(2)
	s.stop()
	s.relay = startOld("--audit-every=100ms")
	s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon' AND (value->>'sequence')::int = 6)`)
	s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'setup')`)
	s.consume(0)
	s.expect(0, reply{"expired": 6}, "verify")

	s.loseSlot(1)
	s.relay = s.Start(healing)
	s.relay.WaitLog("sent=1 rolled_back=0")
	s.deliver(1)
	s.stop()
	s.write(1)
	s.Exec(`SELECT pg_replication_slot_advance($1, pg_current_wal_lsn())`, s.Slot)

	s.relay = s.Start()
	leads(t, s.relay)
	standby := startOld()
	standby.WaitLog("standing by")
	s.relay.Stop()
	s.relay = standby
	leads(t, standby)
	s.deliver(1)
	prune := w.StartProgram(old, s.pruneAll()...)
	if code := prune.Exit(); code != 0 && code != 3 { // it may report the missing event
		t.Fatalf("the release's prune: exit %d\n%s", code, prune.Log())
	}
	s.await(`EXISTS (SELECT FROM outbox WHERE id = $1)`, eventID(9))
	s.stop()

	s.deliver(1)
	s.pruneKeeps(9, 9)
	s.expect(0, reply{"sent": 1}, "repair", "--yes")
	if last := s.lastSequence(); last != 11 {
		t.Errorf("the stream has stored %d messages for 11 events", last)
	}
	s.MustDo(s.pruneAll()...)
	expectKept(t, w)
}

// inheritsInterruptedRepair has a release's manual repair stop while it sends rows in doubt. Its receipts then follow the
// holes of the failover, so only the journal tells the present version to send the rest unasked.
func inheritsInterruptedRepair(t *testing.T, old string) {
	pg := ownPostgres(t, map[string]string{"track_commit_timestamp": "on"})
	s := newScene(t, harness.Config{ProductionTimeouts: true, Postgres: pg, Stream: asWorkQueue})
	s.deliver(3, noAudit)
	s.stop()
	s.createdAt = "now() - interval '1 s' + i * interval '1 us'"
	s.write(2)
	s.write(beyondWindow)
	changeFor(t, pg.Backup, s)
	s.deliverOnly(2) // the failover loses their receipts
	worker := s.startWorker()
	s.awaitCount(0)
	changeFor(t, pg.Restore)
	changeFor(t, pg.Promote, s)
	s.awaitAge(200 * time.Millisecond) // the duplicate window

	var repair *harness.Relay
	s.holdSupply(heldAfter, func() { repair = s.StartProgram(old, "repair", "--yes") })
	if code := repair.Terminate(); code != 1 {
		t.Fatalf("the release's repair: exit %d", code)
	}
	s.PGProxy.Release()
	s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'heal' AND value ? 'recent_after')`)
	s.await(`NOT EXISTS (SELECT FROM pg_replication_slots WHERE temporary)`)

	s.expect(0, nil, "repair", "--yes")
	s.hasReceived(worker, slices.Concat(eventIDs(1, 5), eventIDs(4, s.written)))
}
