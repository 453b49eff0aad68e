package evidence

import (
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A standby is promoted beside its primary. In one database the primary then delivers to a work queue, and another is idle.
func TestSecondPrimaryIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := harness.StartStandbyPair(t, sandbox.PG(t).Major())
	queue := fixture.NewScene(t, harness.Config{Postgres: p.Primary, Stream: harness.AsWorkQueue})
	idle := fixture.SceneOf(t, p.World(t))
	idle.MustDo("slot", "create")
	for _, s := range []*fixture.Scene{queue, idle} {
		s.Deliver(2, fixture.NoAudit)
		s.Stop()
	}
	end := idle.Text(`pg_current_wal_flush_lsn()`)
	idle.Conn = p.Connect(t, idle.Database)
	idle.Await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	p.Promote(t, idle.World, idle.Conn)
	idle.Await(`EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walwriter')`)
	idle.Write(1)
	queue.Deliver(1, fixture.NoAudit)
	queue.Stop()
	queue.Consume(0)
	queue.Conn = p.Connect(t, queue.Database)
	queue.Write(1)

	both := "--database-url=" + strings.Replace(idle.Database, p.Primary.Addr(), p.Standby.Addr()+","+p.Primary.Addr(), 1)
	rival := exits5(idle, p.Primary.Addr()+" is a primary, too", fixture.Healing, both, "--session-timeout="+fixture.Unhurried(time.Second).String())
	there := "--database-url=" + p.On(queue.Database)
	clone := exits5(queue, "this is a clone or a second primary", fixture.Healing, there)
	queue.Expect(1, nil, "repair", "--yes", there)

	harness.StopPostgres(t, p.Primary, sandbox.Fast)
	harness.Says(t, "the refusal", rival, "stop or demote the other primary", "try: relay run")
	idle.Start(fixture.Healing, both).WaitLog("leading")
	idle.Write(1)
	idle.ExpectIDs(fixture.EventIDs(1, 4))
	followFix(queue, clone, there)
	queue.Deliver(1, fixture.Healing, there)
	queue.Must(harness.Difference(fixture.EventIDs(4, 5), remaining(queue, 3)))
}

// An event from before the promotion is stored after it. A frozen leader can do that, and so can the original of a
// clone that has a backlog. A work queue keeps the same evidence of both, so relay must refuse, although a row
// explains the hole. The take-over must lose nothing.
func TestLateEventOfAFormerLeaderNeedsATakeOver(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := harness.StartStandbyPair(t, sandbox.PG(t).Major())
	s := fixture.NewScene(t, harness.Config{Postgres: p.Primary, Stream: harness.AsWorkQueue})
	s.Deliver(2, fixture.NoAudit)
	s.Stop()
	s.Write(1)
	former := s.Conn
	promoted := p.Connect(t, s.Database)
	end := s.Text(`pg_current_wal_flush_lsn()`)
	s.Conn = promoted
	s.Await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	p.Promote(t, s.World, promoted)
	s.Await(`EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walwriter')`)

	s.Conn = former
	s.Run(fixture.NoAudit, "--database-url="+s.Database)
	s.Stop()
	s.Consume(0)
	s.AwaitAge(200 * time.Millisecond) // the duplicate window has passed
	harness.StopPostgres(t, p.Primary, sandbox.Fast)
	defer func() { s.Must(p.Primary.Start(t.Context())) }() // the clean-up drops the database there

	s.Conn = promoted
	s.Write(1)
	there := "--database-url=" + p.On(s.Database)
	refusal := exits5(s, "this is a clone or a second primary", fixture.Healing, there)
	followFix(s, refusal, there)
	s.Deliver(1, fixture.Healing, there)
	s.Must(harness.Difference(fixture.EventIDs(3, 5), remaining(s, 3))) // the late event is in doubt, and is sent again
}

// The clone has a row for each id that production has delivered since, so no message lacks one.
func TestCloneWithTheSameSerialIDsIsRefused(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	p := harness.StartStandbyPair(t, sandbox.PG(t).Major())
	s := numberedScene(t, p.Primary, nil)
	deliver := func() {
		writeNumbered(s, 2)
		s.Run(fixture.NoAudit)
		s.Stop()
	}
	deliver()
	production, end := s.Conn, s.Text(`pg_current_wal_flush_lsn()`)
	clone := p.Connect(t, s.Database)
	s.Conn = clone
	s.Await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	p.Promote(t, s.World, clone)
	s.Await(`EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'walwriter')`)
	s.Conn = production
	s.Exec(`SELECT setval('outbox_id_seq', 100)`)
	deliver()
	s.Conn = clone
	s.Exec(`SELECT setval('outbox_id_seq', 100)`)
	writeNumbered(s, 5)
	s.Exec(`SELECT pg_switch_wal(); CREATE TABLE other (); SELECT pg_switch_wal()`)

	code, _, refusal := s.Do("repair", "--yes", "--database-url="+p.On(s.Database))
	if harness.Says(t, "repair", refusal, "this is a clone or a second primary"); code == 0 || s.Count() != 4 {
		t.Errorf("exit %d, and production's stream has %d messages", code, s.Count())
	}
}

// A snapshot of the disk has the slot, so no repair looks at it.
func TestSnapshotIsKeptFromTheStream(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil)
	s, queue := fixture.NewScene(t, harness.Config{Postgres: pg}), fixture.NewScene(t, harness.Config{Postgres: pg, Stream: harness.AsWorkQueue})
	leftover := fixture.NewScene(t, harness.Config{Postgres: pg}) // keeps its first message, like a work queue with one that nobody acks
	deliver := func() {
		for _, s := range []*fixture.Scene{s, queue, leftover} {
			s.Deliver(1, fixture.NoAudit)
			s.Stop()
		}
		queue.Consume(0)
	}
	deliver()
	harness.StopPostgres(t, pg, sandbox.Fast)
	snapshot, err := pg.StartCopy(t.Context(), sandbox.PostgresConfig{})
	s.Must(err)
	t.Cleanup(func() { s.Must(snapshot.Close()) })
	fixture.ChangeFor(t, pg.Start, s, queue, leftover)
	deliver()
	s.Must(leftover.Stream().DeleteMsg(t.Context(), 2))

	there := func(s *fixture.Scene) string { return strings.Replace(s.Database, pg.Addr(), snapshot.Addr(), 1) }
	exits5(queue, "this is a clone or a second primary", "--database-url="+there(queue))
	exits5(leftover, "this is a clone or a second primary", "--database-url="+there(leftover))
	production, clone, url := s.Conn, sandbox.Connect(t, there(s)), "--database-url="+there(s)
	s.Conn = clone
	s.Write(1)
	refusal := exits5(s, "this is a clone or a second primary", url)
	paste(s, refusal, url)
	s.Run(url)
	s.ExpectIDs(fixture.EventIDs(1, 3))

	// Production goes on, although it now has all that gave the clone away.
	s.Conn = production
	harness.StopPostgres(t, pg, sandbox.Fast)
	fixture.ChangeFor(t, pg.Start, s, queue)
	production, s.Conn = s.Conn, clone
	s.Deliver(1)
	s.Stop()
	s.Conn = production
	s.Deliver(1)
	s.ExpectIDs(fixture.EventIDs(1, 5))
}

func TestRestoreIsReported(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	pg := harness.OwnPostgres(t, nil)
	withSlot, without := fixture.NewScene(t, harness.Config{Postgres: pg}), fixture.NewScene(t, harness.Config{Postgres: pg})
	all := []*fixture.Scene{withSlot, without}
	deliver := func() {
		for _, s := range all {
			s.Deliver(2, fixture.NoAudit)
			s.Stop()
		}
	}
	deliver()
	fixture.ChangeFor(t, pg.CopyDisk, all...)
	deliver()
	fixture.ChangeFor(t, pg.Restore, all...)

	withSlot.Deliver(1, "--audit-every=100ms")
	withSlot.Relay.WaitLog("code=events_rolled_back events=2")
	without.LoseSlot(1)
	followFix(without, exits5(without, "this is a restore or a clone", fixture.Healing))
	resumes(without, fixture.EventIDs(1, 5))
	for _, s := range all {
		sandbox.WaitFor(t, harness.Limit, "status names the rollback", func() (bool, error) {
			code, out, _ := s.Do("status", "--relay=", "--json")
			return code == 0 && strings.Contains(out, "has rolled back 2 stored events"), nil
		})
	}
}
