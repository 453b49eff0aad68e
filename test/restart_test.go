package test

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// restartedScene has a server that has restarted since a relay last led through the proxy, and one pending event.
func restartedScene(t *testing.T) *scene {
	t.Helper()
	pg := ownPostgres(t, nil)
	s := newScene(t, harness.Config{Postgres: pg})
	s.deliver(1, noAudit)
	s.await(startIsStored)
	s.stop()
	stopPostgres(t, pg, sandbox.Fast)
	changeFor(t, pg.Start, s)
	s.write(1)
	return s
}

const startIsStored = `EXISTS (SELECT FROM relay_state.slots
	WHERE section = 'setup' AND (value #>> '{led,started}')::timestamptz = pg_postmaster_start_time())`

// A login and a write take longer than a sixth of the session timeout, and the leader dies after its first event.
func TestSlowLinkMakesNoClone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := restartedScene(t)
	s.PGProxy.Delay(100 * time.Millisecond)
	slow := s.Start(noAudit, "--session-timeout=6s")
	s.WaitCount(2)
	slow.Crash()
	s.PGProxy.Cut()
	s.WaitSlotFree()

	s.write(1)
	leads(t, s.Start(noAudit, "--database-url="+s.Database))
	s.ExpectIDs(eventIDs(1, 3))
}

// The relays have another address than the last leader, and the set-up stays locked for two of their sessions.
func TestBlockedWriteMakesNoClone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := restartedScene(t)
	endSession := func() {
		s.Exec(`SELECT pg_terminate_backend(active_pid, 60000) FROM pg_replication_slots WHERE slot_name = $1`, s.Slot)
	}
	lock := connect(t, s.World)
	_, err := lock.Exec(t.Context(), `BEGIN; SELECT FROM relay_state.slots WHERE section = 'setup' FOR UPDATE`)
	s.must(err)
	flags := []string{noAudit, "--database-url=" + s.Database}
	blocked := s.Start(flags...)
	s.WaitCount(2)
	endSession()
	s.write(1)
	s.WaitCount(3)

	// Without a broker the relay does not lead again, and still stores the start.
	s.must(s.NATSProxy.Refuse(t.Context(), true))
	s.NATSProxy.Cut()
	endSession()
	blocked.WaitLog("this relay could not publish")
	s.must(lock.Close(t.Context()))
	s.await(startIsStored)
	blocked.Crash()

	s.must(s.NATSProxy.Refuse(t.Context(), false))
	s.write(1)
	leads(t, s.Start(flags...))
	s.ExpectIDs(eventIDs(1, 4))
}
