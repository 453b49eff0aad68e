package evidence

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// restartedScene has a server that has restarted since a relay last led through the proxy, and one pending event.
func restartedScene(t *testing.T) *fixture.Scene {
	t.Helper()
	pg := harness.OwnPostgres(t, nil)
	s := fixture.NewScene(t, harness.Config{Postgres: pg})
	s.Deliver(1, fixture.NoAudit)
	s.Await(startIsStored)
	s.Stop()
	harness.StopPostgres(t, pg, sandbox.Fast)
	fixture.ChangeFor(t, pg.Start, s)
	s.Write(1)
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
	slow := s.Start(fixture.NoAudit, "--session-timeout=6s")
	s.WaitCount(2)
	slow.Crash()
	s.PGProxy.Cut()
	s.WaitSlotFree()

	s.Write(1)
	harness.Leads(t, s.Start(fixture.NoAudit, "--database-url="+s.Database))
	s.ExpectIDs(fixture.EventIDs(1, 3))
}

// The relays have another address than the last leader, and the set-up stays locked for two of their sessions.
func TestBlockedWriteMakesNoClone(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := restartedScene(t)
	endSession := func() {
		s.Exec(`SELECT pg_terminate_backend(active_pid, 60000) FROM pg_replication_slots WHERE slot_name = $1`, s.Slot)
	}
	lock := harness.Connect(t, s.World)
	_, err := lock.Exec(t.Context(), `BEGIN; SELECT FROM relay_state.slots WHERE section = 'setup' FOR UPDATE`)
	s.Must(err)
	flags := []string{fixture.NoAudit, "--database-url=" + s.Database}
	blocked := s.Start(flags...)
	s.WaitCount(2)
	endSession()
	s.Write(1)
	s.WaitCount(3)

	// Without a broker the relay does not lead again, and still stores the start.
	s.Must(s.NATSProxy.Refuse(t.Context(), true))
	s.NATSProxy.Cut()
	endSession()
	blocked.WaitLog("this relay could not publish")
	s.Must(lock.Close(t.Context()))
	s.Await(startIsStored)
	blocked.Crash()

	s.Must(s.NATSProxy.Refuse(t.Context(), false))
	s.Write(1)
	harness.Leads(t, s.Start(flags...))
	s.ExpectIDs(fixture.EventIDs(1, 4))
}
