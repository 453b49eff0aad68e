package delivery

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

func pairScene(t *testing.T) (*fixture.Scene, harness.StandbyPair) {
	t.Helper()
	p := harness.StartStandbyPair(t, sandbox.PG(t).Major())
	s := fixture.SceneOf(t, p.World(t))
	s.MustDo("slot", "create")
	return s, p
}

// awaitReplay returns a connection to the standby, once that has all that is committed.
func awaitReplay(p harness.StandbyPair, s *fixture.Scene) *pgx.Conn {
	s.T.Helper()
	primary, end := s.Conn, s.Text(`pg_current_wal_flush_lsn()`)
	defer func() { s.Conn = primary }()
	s.Conn = p.Connect(s.T, s.Database)
	s.Await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	return s.Conn
}

func hostsOf(p harness.StandbyPair, s *fixture.Scene, list ...string) string {
	return "--database-url=" + strings.Replace(s.Database, p.Primary.Addr(), strings.Join(list, ","), 1)
}

// After a failover the old primary boots, writable and with its slot, and the URL names it first.
func TestFormerPrimaryIsAvoided(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, p := pairScene(t)
	successor := harness.Proxy(t, p.Standby.Addr())
	both := hostsOf(p, s, p.Primary.Addr(), successor.Addr())
	flags := []string{both, fixture.Healing, "--listen=127.0.0.1:0", "--audit-every=100ms"}
	s.Deliver(2, flags...)
	s.Stop()
	standby := awaitReplay(p, s)
	harness.StopPostgres(t, p.Primary, sandbox.Fast)
	p.Promote(t, s.World, standby)
	s.Relay = s.Start(flags...)
	harness.Leads(t, s.Relay)
	s.Deliver(2)
	s.Stop()
	s.Must(p.Primary.Start(t.Context()))

	s.Deliver(2, flags...) // a new process
	harness.AwaitMetric(t, s.Relay, "relay_second_primary 1")
	_, page := harness.Asks(t, s.Relay.Log)("/")
	harness.Says(t, "the page", page, "are both writable")
	harness.Says(t, "status", harness.Output(t, s.World, "", "status", "--json", "--relay=", both), "second_primary", p.Primary.Addr()+" is a former primary")
	harness.Output(t, s.World, "", "verify", both)
	harness.Output(t, s.World, "", "status", "--relay=", both+"&default_transaction_read_only=on")

	refuse(t, successor, true) // as during a restart
	s.Relay.WaitLog("it is a former primary")
	refuse(t, successor, false)
	s.Deliver(2)
	if harness.Lines(s.Relay.Log(), "events_rolled_back") > 0 {
		t.Error("it has inferred a rollback")
	}
	s.Stop()

	refuse(t, successor, true) // a new process cannot know better, and leaves as soon as it does
	s.Relay = s.Start(flags...)
	harness.Leads(t, s.Relay)
	sandbox.WaitFor(t, harness.Limit, "status doubts the rollback", func() (bool, error) {
		return strings.Contains(harness.Answer(s.World, "status", "--json", both), successor.Addr()+", which does not answer"), nil
	})
	refuse(t, successor, false)
	s.Deliver(2)
	s.ExpectIDs(fixture.EventIDs(1, 10))
	harness.Output(t, s.World, "", "verify", both)
}

// A standby is promoted while the application stays. So does a new relay whose URL names the standby first, also when
// the primary has no free connection.
func TestPromotionAloneMovesNoRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, p := pairScene(t)
	s.Exec(`ALTER SYSTEM SET superuser_reserved_connections = ` + s.Text(`current_setting('max_connections')::int - $1`, freeConnections))
	harness.StopPostgres(t, p.Primary, sandbox.Fast)
	harness.StartPostgres(t, p.Primary, s.World)
	s.Exec(relayRoleSQL)
	both := hostsOf(p, s, p.Standby.Addr(), p.Primary.Addr()) + asRelayRole
	s.Deliver(2, both, fixture.Healing)
	primary := s.Conn
	p.Promote(t, s.World, awaitReplay(p, s))
	s.Conn = primary
	next := s.Start(both, fixture.Healing)
	next.WaitLog("code=second_primary")
	next.WaitLog("standing by")
	harness.Says(t, "status", harness.Output(t, s.World, "", "status", "--json", "--relay=", both), "are both writable")
	harness.Stopped(t, s.Relay)
	s.Write(2)
	s.ExpectIDs(fixture.EventIDs(1, 4))

	useUpConnections(t, s.World)
	next.WaitLog("the session still holds the slot")
	s.Write(2)
	s.ExpectIDs(fixture.EventIDs(1, 6))
}
