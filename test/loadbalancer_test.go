package test

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

const idleTimeout = 15 * time.Second

// A load balancer also closes a connection whose client does not read. So a repair that pauses must not leave a query unfinished,
// which would show as a backend that waits to write.
func TestPausedRepairLeavesNoQueryOpen(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	s := newScene(t, harness.Config{})
	s.deliver(1, noAudit)
	s.loseSlot(0)
	const large = 400 // of 256 KiB, which exceed the publisher's window and the sockets' buffers
	s.Exec(`INSERT INTO outbox (topic, payload) SELECT 'a', to_jsonb(repeat('x', 256 << 10)) FROM generate_series(1, $1::int)`, large)
	var repair *harness.Relay
	s.holdAcks(1, func() { repair = s.StartCommand("repair", "--yes", "--database-url", s.Database) })
	s.must(s.NATSProxy.Refuse(t.Context(), true))
	s.NATSProxy.Cut()
	repair.WaitLog("sending pauses")
	s.await(`NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'ClientWrite')`)
	s.must(s.NATSProxy.Refuse(t.Context(), false))
	s.endsWith(repair, 0, "400 events were sent")
}

// Each repair waits for longer than the idle timeout, with connections that have nothing to say meanwhile.
func TestRepairsBehindAnIdleTimeout(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	// A transaction would delay the slots of all tests on the shared server.
	pg := ownPostgres(t, map[string]string{"wal_sender_timeout": "2s"})
	lostSlot := func(pg *sandbox.Postgres) *scene {
		s := newScene(t, harness.Config{Postgres: pg})
		s.deliver(3, noAudit)
		s.loseSlot(2)
		s.PGProxy.OnPg(sandbox.CloseIdle(idleTimeout))
		return s
	}
	manual, automatic, creating := lostSlot(nil), lostSlot(nil), lostSlot(pg)

	var repair *harness.Relay
	pause := func(s *scene, start func()) { // at once, or else the held acks time out and the repair reads them back
		s.holdAcks(1, start)
		s.must(s.NATSProxy.Refuse(t.Context(), true))
		s.NATSProxy.Cut()
	}
	pause(manual, func() { repair = manual.StartCommand("repair", "--yes") })
	pause(automatic, func() { automatic.relay = automatic.Start(healing, noAudit) })
	creating.Exec(`BEGIN`)
	creating.write(1)
	waiting := creating.StartCommand("repair", "--yes")
	creating.await(`EXISTS (SELECT FROM pg_replication_slots WHERE temporary)`)

	manual.awaitAge(idleTimeout + 2*time.Second)
	creating.Exec(`COMMIT`)
	for _, s := range []*scene{manual, automatic} {
		s.must(s.NATSProxy.Refuse(t.Context(), false))
	}

	manual.endsWith(repair, 0, "2 events were sent")
	manual.ExpectIDs(eventIDs(1, 5))
	automatic.relay.WaitLog("code=slot_repaired")
	automatic.hasRecordedNoFailure()
	says(t, "the log", automatic.relay.Log(), "sent=2 ")
	creating.endsWith(waiting, 0, "3 events were sent")
	creating.deliver(1, noAudit)
	creating.ExpectIDs(eventIDs(1, 7))
}
