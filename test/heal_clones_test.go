package test

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A standby is promoted beside its primary. In one database the primary then delivers to a work queue, and another is idle.
func TestSecondPrimaryIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := startStandbyPair(t, sandbox.PG(t).Major())
	queue := newScene(t, harness.Config{Postgres: p.primary, Stream: asWorkQueue})
	idle := sceneOf(t, p.world(t))
	idle.MustDo("slot", "create")
	for _, s := range []*scene{queue, idle} {
		s.deliver(2, noAudit)
		s.stop()
	}
	end := idle.text(`pg_current_wal_flush_lsn()`)
	idle.Conn = p.connect(t, idle.Database)
	idle.await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	p.promote(t, idle.World, idle.Conn)
	idle.await(`EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walwriter')`)
	idle.write(1)
	queue.deliver(1, noAudit)
	queue.stop()
	queue.consume(0)
	queue.Conn = p.connect(t, queue.Database)
	queue.write(1)

	both := "--database-url=" + strings.Replace(idle.Database, p.primary.Addr(), p.standby.Addr()+","+p.primary.Addr(), 1)
	rival := idle.exits5(p.primary.Addr()+" is a primary, too", healing, both, "--session-timeout="+unhurried(time.Second).String())
	there := "--database-url=" + p.on(queue.Database)
	clone := queue.exits5("this is a clone or a second primary", healing, there)
	queue.expect(1, nil, "repair", "--yes", there)

	stopPostgres(t, p.primary, sandbox.Fast)
	says(t, "the refusal", rival, "stop or demote the other primary", "try: relay run")
	idle.Start(healing, both).WaitLog("leading")
	idle.write(1)
	idle.ExpectIDs(eventIDs(1, 4))
	queue.followFix(clone, there)
	queue.deliver(1, healing, there)
	queue.must(harness.Difference(eventIDs(4, 5), queue.remaining(3)))
}

// The clone has a row for each id that production has delivered since, so no message lacks one.
func TestCloneWithTheSameSerialIDsIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := startStandbyPair(t, sandbox.PG(t).Major())
	s := numberedScene(t, p.primary, nil)
	deliver := func() {
		s.writeNumbered(2)
		s.run(noAudit)
		s.stop()
	}
	deliver()
	production, end := s.Conn, s.text(`pg_current_wal_flush_lsn()`)
	clone := p.connect(t, s.Database)
	s.Conn = clone
	s.await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	p.promote(t, s.World, clone)
	s.await(`EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walwriter')`)
	s.Conn = production
	s.Exec(`SELECT setval('outbox_id_seq', 100)`)
	deliver()
	s.Conn = clone
	s.Exec(`SELECT setval('outbox_id_seq', 100)`)
	s.writeNumbered(5)
	s.Exec(`SELECT pg_switch_wal(); CREATE TABLE other (); SELECT pg_switch_wal()`)

	code, _, refusal := s.Do("repair", "--yes", "--database-url="+p.on(s.Database))
	if says(t, "repair", refusal, "this is a clone or a second primary"); code == 0 || s.Count() != 4 {
		t.Errorf("exit %d, and production's stream has %d messages", code, s.Count())
	}
}

// A snapshot of the disk has the slot, so no repair looks at it.
func TestSnapshotIsKeptFromTheStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, nil)
	s, queue := newScene(t, harness.Config{Postgres: pg}), newScene(t, harness.Config{Postgres: pg, Stream: asWorkQueue})
	leftover := newScene(t, harness.Config{Postgres: pg}) // keeps its first message, like a work queue with one that nobody acks
	deliver := func() {
		for _, s := range []*scene{s, queue, leftover} {
			s.deliver(1, noAudit)
			s.stop()
		}
		queue.consume(0)
	}
	deliver()
	stopPostgres(t, pg, sandbox.Fast)
	snapshot, err := pg.StartCopy(t.Context(), sandbox.PostgresConfig{})
	s.must(err)
	t.Cleanup(func() { s.must(snapshot.Close()) })
	changeFor(t, pg.Start, s, queue, leftover)
	deliver()
	s.must(leftover.Stream().DeleteMsg(t.Context(), 2))

	there := func(s *scene) string { return strings.Replace(s.Database, pg.Addr(), snapshot.Addr(), 1) }
	queue.exits5("this is a clone or a second primary", "--database-url="+there(queue))
	leftover.exits5("this is a clone or a second primary", "--database-url="+there(leftover))
	production, clone, url := s.Conn, connectTo(t, there(s)), "--database-url="+there(s)
	s.Conn = clone
	s.write(1)
	refusal := s.exits5("this is a clone or a second primary", url)
	s.paste(refusal, url)
	s.run(url)
	s.ExpectIDs(eventIDs(1, 3))

	// Production goes on, although it now has all that gave the clone away.
	s.Conn = production
	stopPostgres(t, pg, sandbox.Fast)
	changeFor(t, pg.Start, s, queue)
	production, s.Conn = s.Conn, clone
	s.deliver(1)
	s.stop()
	s.Conn = production
	s.deliver(1)
	s.ExpectIDs(eventIDs(1, 5))
}

func TestRestoreIsReported(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := ownPostgres(t, nil)
	withSlot, without := newScene(t, harness.Config{Postgres: pg}), newScene(t, harness.Config{Postgres: pg})
	all := []*scene{withSlot, without}
	deliver := func() {
		for _, s := range all {
			s.deliver(2, noAudit)
			s.stop()
		}
	}
	deliver()
	changeFor(t, pg.CopyDisk, all...)
	deliver()
	changeFor(t, pg.Restore, all...)

	withSlot.deliver(1, "--audit-every=100ms")
	withSlot.relay.WaitLog("code=events_rolled_back events=2")
	without.loseSlot(1)
	without.followFix(without.exits5("this is a restore or a clone", healing))
	without.resumes(eventIDs(1, 5))
	for _, s := range all {
		sandbox.WaitFor(t, harness.Limit, "status names the rollback", func() (bool, error) {
			code, out, _ := s.Do("status", "--relay=", "--json")
			return code == 0 && strings.Contains(out, "has rolled back 2 stored events"), nil
		})
	}
}
