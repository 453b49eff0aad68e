package clients

import (
	"strings"
	"syscall"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

const waitingCommits = `(SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep')`

// useSynchronousPair moves the service to a new primary with a synchronous standby.
func (s *site) useSynchronousPair() (primary, standby *sandbox.Postgres) {
	primary = harness.OwnPostgres(s.T, nil)
	standby, err := primary.StartStandby(s.T.Context())
	s.Must(err)
	s.T.Cleanup(func() { _ = standby.Close() })
	s.useDatabase(primary.URL("postgres"))
	s.requireStandby(primary, "walreceiver")
	s.Await(`EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')`)
	s.Exec(ownTables)
	return primary, standby
}

func (s *site) requireStandby(pg *sandbox.Postgres, name string) {
	s.Must(pg.Set(s.T.Context(), "synchronous_standby_names", name))
	s.Await(`current_setting('synchronous_standby_names') = $1`, name)
	s.Exec(`CHECKPOINT`) // the checkpointer tells the sessions of that setting
}

// The restart makes a commit visible that the standby lacks, so the event comes again as a duplicate.
// The narrow role writes nothing else, whose wait would hide an early ack.
func restartWithoutStandby(s *site) {
	ctx := s.T.Context()
	primary, standby := s.useSynchronousPair()
	_, login := s.narrowRole()
	proxy := harness.Proxy(s.T, primary.Addr())
	consumer := s.impatientConsumer()
	s.publish("first")
	s.replica(strings.Replace(login, primary.Addr(), proxy.Addr(), 1))
	s.expectEffects("first")

	harness.StopPostgres(s.T, standby, sandbox.Fast)
	s.publish("in doubt")
	s.Await(waitingCommits + ` > 0`)
	s.Must(proxy.Refuse(ctx, true)) // until the restarted server's commits wait
	harness.StopPostgres(s.T, primary, sandbox.Immediate)
	harness.StartPostgres(s.T, primary, s.World)
	s.Exec(`CHECKPOINT`)
	s.Must(proxy.Refuse(ctx, false))
	commits := min(s.concurrency, 2) // with a queue, one loop handles the row, and another stores it again
	sandbox.WaitFor(s.T, 2*harness.Limit, "the duplicate waits, or is acked", func() (bool, error) {
		info, err := consumer.Info(s.T.Context())
		isAcked := err == nil && info.NumAckPending == 0
		return isAcked || s.Text(waitingCommits+` >= $1`, commits) == "true", err
	})

	harness.StopPostgres(s.T, primary, sandbox.Immediate)
	s.Must(standby.Start(ctx))
	s.Must(standby.TakeOver(ctx))
	proxy.SetTarget(standby.Addr())
	s.useDatabase(standby.URL("postgres"))
	s.publish("last")
	s.expectEffects("first", "in doubt", "last")
}

// A commit waits for a synchronous standby when Ctrl-C ends the service, which must not cancel that wait.
func interruptedCommit(s *site) {
	pg := s.useOwnPostgres(nil)
	_, login := s.narrowRole()
	s.publish("first")
	replica := s.replica(login)
	s.expectEffects("first")
	s.requireStandby(pg, "absent")
	s.publish("in doubt")
	s.Await(waitingCommits + ` > 0`)
	s.Must(replica.Signal(syscall.SIGINT))
	s.exitCode(replica)
	s.expectRows(`SELECT event_id FROM processed_events UNION ALL SELECT event_id FROM inbox_held`, "first")
}

// A commit's session outlives the hang-up, and each of the queued rows could begin another one.
// The replica starts during the outage.
func sessionsWithoutStandby(s *site) {
	pg := s.useOwnPostgres(nil)
	role, login := s.narrowRole()
	s.Exec(`GRANT ALL ON inbox_held TO ` + role + `; INSERT INTO inbox_horizons VALUES ('shipping')`)
	ids := fixture.EventIDs(1, 20)
	for _, id := range ids {
		s.hold("OUTBOX", id, id)
	}
	s.requireStandby(pg, "absent")
	replica := s.replica(login, "TIMEOUT=3600")
	s.expectLevelSessions(replica, 2*s.loops())
	s.expectRows(`SELECT count(*)::text FROM inbox_held`, "20")

	s.requireStandby(pg, "")
	s.Await(`NOT EXISTS (SELECT FROM inbox_held)`)
	s.expectRows(`SELECT id FROM effects ORDER BY id`, ids...)
}
