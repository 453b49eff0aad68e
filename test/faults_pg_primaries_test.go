package test

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func pairScene(t *testing.T) (*scene, standbyPair) {
	t.Helper()
	p := startStandbyPair(t, sandbox.PG(t).Major())
	s := sceneOf(t, p.world(t))
	s.MustDo("slot", "create")
	return s, p
}

// replayed returns a connection to the standby, once that has all that is committed.
func (p standbyPair) replayed(s *scene) *pgx.Conn {
	s.t.Helper()
	primary, end := s.Conn, s.text(`pg_current_wal_flush_lsn()`)
	defer func() { s.Conn = primary }()
	s.Conn = p.connect(s.t, s.Database)
	s.await(`pg_last_wal_replay_lsn() >= $1::text::pg_lsn`, end)
	return s.Conn
}

func (p standbyPair) hosts(s *scene, list ...string) string {
	return "--database-url=" + strings.Replace(s.Database, p.primary.Addr(), strings.Join(list, ","), 1)
}

// After a failover the old primary boots, writable and with its slot, and the URL names it first.
func TestFormerPrimaryIsAvoided(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, p := pairScene(t)
	successor := harness.Proxy(t, p.standby.Addr())
	both := p.hosts(s, p.primary.Addr(), successor.Addr())
	flags := []string{both, healing, "--listen=127.0.0.1:0", "--audit-every=100ms"}
	s.deliver(2, flags...)
	s.stop()
	standby := p.replayed(s)
	stopPostgres(t, p.primary, sandbox.Fast)
	p.promote(t, s.World, standby)
	s.relay = s.Start(flags...)
	leads(t, s.relay)
	s.deliver(2)
	s.stop()
	s.must(p.primary.Start(t.Context()))

	s.deliver(2, flags...) // a new process
	awaitMetric(t, s.relay, "relay_second_primary 1")
	_, page := asks(t, s.relay.Log)("/")
	says(t, "the page", page, "are both writable")
	says(t, "status", output(t, s.World, "", "status", "--json", "--relay=", both), "second_primary", p.primary.Addr()+" is a former primary")
	output(t, s.World, "", "verify", both)
	output(t, s.World, "", "status", "--relay=", both+"&default_transaction_read_only=on")

	refuse(t, successor, true) // as during a restart
	s.relay.WaitLog("it is a former primary")
	refuse(t, successor, false)
	s.deliver(2)
	if lines(s.relay.Log(), "events_rolled_back") > 0 {
		t.Error("it has inferred a rollback")
	}
	s.stop()

	refuse(t, successor, true) // a new process cannot know better, and leaves as soon as it does
	s.relay = s.Start(flags...)
	leads(t, s.relay)
	sandbox.WaitFor(t, harness.Limit, "status doubts the rollback", func() (bool, error) {
		return strings.Contains(answer(s.World, "status", "--json", both), successor.Addr()+", which does not answer"), nil
	})
	refuse(t, successor, false)
	s.deliver(2)
	s.ExpectIDs(eventIDs(1, 10))
	output(t, s.World, "", "verify", both)
}

// A standby is promoted while the application stays. So does a new relay whose URL names the standby first, also when
// the primary has no free connection.
func TestPromotionAloneMovesNoRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s, p := pairScene(t)
	s.Exec(`ALTER SYSTEM SET superuser_reserved_connections = ` + s.text(`current_setting('max_connections')::int - $1`, freeConnections))
	stopPostgres(t, p.primary, sandbox.Fast)
	startPostgres(t, p.primary, s.World)
	s.Exec(relayRoleSQL)
	both := p.hosts(s, p.standby.Addr(), p.primary.Addr()) + asRelayRole
	s.deliver(2, both, healing)
	primary := s.Conn
	p.promote(t, s.World, p.replayed(s))
	s.Conn = primary
	next := s.Start(both, healing)
	next.WaitLog("code=second_primary")
	next.WaitLog("standing by")
	says(t, "status", output(t, s.World, "", "status", "--json", "--relay=", both), "are both writable")
	stopped(t, s.relay)
	s.write(2)
	s.ExpectIDs(eventIDs(1, 4))

	useUpConnections(t, s.World)
	next.WaitLog("the session still holds the slot")
	s.write(2)
	s.ExpectIDs(eventIDs(1, 6))
}
