package environment

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const idleTimeout = 15 * time.Second

// A load balancer also closes a connection whose client does not read. So a repair that pauses must not leave a query unfinished,
// which would show as a backend that waits to write.
func TestPausedRepairLeavesNoQueryOpen(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(1, fixture.NoAudit)
	s.LoseSlot(0)
	const large = 400 // of 256 KiB, which exceed the publisher's window and the sockets' buffers
	s.Exec(`INSERT INTO outbox (topic, payload) SELECT 'a', to_jsonb(repeat('x', 256 << 10)) FROM generate_series(1, $1::int)`, large)
	var repair *harness.Relay
	s.HoldAcks(1, func() { repair = s.StartCommand("repair", "--yes", "--database-url", s.Database) })
	s.Must(s.NATSProxy.Refuse(t.Context(), true))
	s.NATSProxy.Cut()
	repair.WaitLog("sending pauses")
	s.Await(`NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'ClientWrite')`)
	s.Must(s.NATSProxy.Refuse(t.Context(), false))
	s.EndsWith(repair, 0, "400 events were sent")
}

// Each repair waits for longer than the idle timeout, with connections that have nothing to say meanwhile.
func TestRepairsBehindAnIdleTimeout(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	// A transaction would delay the slots of all tests on the shared server.
	pg := harness.OwnPostgres(t, map[string]string{"wal_sender_timeout": "2s"})
	lostSlot := func(pg *sandbox.Postgres) *fixture.Scene {
		s := fixture.NewScene(t, harness.Config{Postgres: pg})
		s.Deliver(3, fixture.NoAudit)
		s.LoseSlot(2)
		s.PGProxy.OnPg(sandbox.CloseIdle(idleTimeout))
		return s
	}
	manual, automatic, creating := lostSlot(nil), lostSlot(nil), lostSlot(pg)

	var repair *harness.Relay
	pause := func(s *fixture.Scene, start func()) { // at once, or else the held acks time out and the repair reads them back
		s.HoldAcks(1, start)
		s.Must(s.NATSProxy.Refuse(t.Context(), true))
		s.NATSProxy.Cut()
	}
	pause(manual, func() { repair = manual.StartCommand("repair", "--yes") })
	pause(automatic, func() { automatic.Relay = automatic.Start(fixture.Healing, fixture.NoAudit) })
	creating.Exec(`BEGIN`)
	creating.Write(1)
	waiting := creating.StartCommand("repair", "--yes")
	creating.Await(`EXISTS (SELECT FROM pg_replication_slots WHERE temporary)`)

	manual.AwaitAge(idleTimeout + 2*time.Second)
	creating.Exec(`COMMIT`)
	for _, s := range []*fixture.Scene{manual, automatic} {
		s.Must(s.NATSProxy.Refuse(t.Context(), false))
	}

	manual.EndsWith(repair, 0, "2 events were sent")
	manual.ExpectIDs(fixture.EventIDs(1, 5))
	automatic.Relay.WaitLog("code=slot_repaired")
	automatic.HasRecordedNoFailure()
	harness.Says(t, "the log", automatic.Relay.Log(), "sent=2 ")
	creating.EndsWith(waiting, 0, "3 events were sent")
	creating.Deliver(1, fixture.NoAudit)
	creating.ExpectIDs(fixture.EventIDs(1, 7))
}
