package test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A work queue removes each message at once, and its duplicate window has passed when the repair starts again. So only the
// receipts tell which events were sent.
func TestInterruptedRepairOnAWorkQueue(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, interrupt := range map[string]func(*scene){
		"a migration beside a repair": func(s *scene) {
			s.loseSlot(beyondWindow)
			repair := s.migrateInMidSend("repair", "--yes", "--json")
			s.endsWith(repair, 0, givingWay, fmt.Sprintf(`"sent": %d,`, beyondWindow+1), `"possible_duplicates": 0`)
		},
		"a migration beside a repair beside the leader": func(s *scene) {
			s.writeUnpublished(beyondWindow)
			s.WaitConfirmed()
			var repair *harness.Relay
			s.holdSupply(heldAfter, func() { repair = s.StartCommand("repair", "--yes", "--json") })
			s.startMigration(addColumn)()
			s.PGProxy.Release()
			s.endsWith(repair, 0, givingWay, fmt.Sprintf(`"sent": %d,`, beyondWindow))
		},
		"a migration beside the automatic repair": func(s *scene) {
			s.loseSlot(beyondWindow)
			s.relay = s.migrateInMidSend("run", "--listen=127.0.0.1:0", healing, noAudit)
			s.relay.WaitLog("code=slot_repaired")
			says(s.t, "the log", s.relay.Log(), givingWay, fmt.Sprintf("sent=%d ", beyondWindow+1), "possible_duplicates=0")
			s.awaitPage("/metrics", fmt.Sprintf("relay_slot_repair_sent_events_total %d\n", beyondWindow+1))
			s.hasRecordedNoFailure()
		},
		"SIGTERM": func(s *scene) {
			s.loseSlot(beyondWindow)
			before := s.lastSequence()
			var repair *harness.Relay
			s.holdAcks(heldAfter, func() { repair = s.StartCommand("repair", "--yes") })
			s.NATSProxy.Delay(300 * time.Millisecond) // so events are in flight whenever the signal arrives
			s.NATSProxy.Release()
			if code := repair.Terminate(); code != 1 {
				s.t.Fatalf("exit code %d", code)
			}
			s.NATSProxy.Delay(0)
			s.awaitCount(0)
			sent := s.lastSequence() - before
			s.expect(3, reply{"unknown": 0, "missing": beyondWindow - sent}, "verify")
			s.expect(0, reply{"sent": beyondWindow - sent, "possible_duplicates": 0}, "repair", "--yes")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.FullExcept(t, "a migration beside a repair", "SIGTERM")
			s := newScene(t, harness.Config{Postgres: ownPostgres(t, map[string]string{"track_commit_timestamp": "on"}), Stream: asWorkQueue})
			s.createdAt = "now() + i * interval '1 us'" // it orders the rows of one statement
			worker := s.startWorker()
			s.deliver(3, noAudit)
			interrupt(s)
			s.hasReceived(worker, eventIDs(1, s.written))
			s.expect(0, reply{"unknown": 0, "missing": 0}, "verify")
		})
	}
}

// The failover has lost the receipts of two events whose messages are gone. The receipts of the first attempt follow those holes,
// which makes them look old to the second.
func TestInterruptedRepairAfterAFailover(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, c := range map[string]struct {
		beforeFork bool // the two events and the backlog are on the new primary, and so in doubt
		automatic  bool
	}{
		"rows in doubt":                 {beforeFork: true},
		"rows in doubt, automatic":      {beforeFork: true, automatic: true},
		"rolled-back events":            {},
		"rolled-back events, automatic": {automatic: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.FullExcept(t, "rolled-back events, automatic", "rows in doubt")
			pg := ownPostgres(t, map[string]string{"track_commit_timestamp": "on"})
			s := newScene(t, harness.Config{Postgres: pg, Stream: asWorkQueue})
			s.deliver(3, noAudit)
			s.stop()
			s.createdAt = "now() - interval '1 s' + i * interval '1 us'"
			if c.beforeFork {
				s.write(2)
				s.write(beyondWindow)
			}
			changeFor(t, pg.Backup, s)
			if c.beforeFork { // on the old primary, the leader does not come to the backlog
				s.deliverOnly(2)
			} else {
				s.deliver(2, noAudit)
				s.stop()
			}
			worker := s.startWorker()
			s.awaitCount(0)
			changeFor(t, pg.Restore)
			changeFor(t, pg.Promote, s)
			s.awaitAge(200 * time.Millisecond)
			s.createdAt = "now() + i * interval '1 us'"
			want := eventIDs(1, 5)
			if c.beforeFork {
				want = append(want, eventIDs(4, 5)...) // the duplicate window has passed
			} else {
				s.write(beyondWindow)
			}

			if c.automatic {
				s.relay = s.migrateInMidSend("run", "--listen=", healing, noAudit)
				s.relay.WaitLog("code=slot_repaired")
			} else {
				s.endsWith(s.migrateInMidSend("repair", "--yes"), 0, givingWay)
			}
			s.hasReceived(worker, append(want, eventIDs(6, s.written)...))
		})
	}
}

// The second attempt cannot tell the unsent events from pending ones until the leader has confirmed further WAL.
func TestInterruptedRepairWaitsForTheLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{})
	s.deliver(3, noAudit, "--session-timeout=10m")
	s.writeUnpublished(beyondWindow)
	s.WaitConfirmed()
	var repair *harness.Relay
	wait := "--wait=" + unhurried(2*time.Second).String()
	s.holdSupply(heldAfter, func() { repair = s.StartCommand("repair", "--yes", wait) })
	s.must(s.relay.Freeze(t.Context()))
	s.migrateAndWrite()
	s.PGProxy.Release()
	// The repair first stores the events that it has read, and yields to the frozen leader for 10 s after each second.
	sandbox.WaitFor(t, 4*harness.Limit, "the repair gives way", func() (bool, error) {
		return strings.Contains(repair.Log(), givingWay), nil
	})
	s.awaitAge(3 * unhurried(2*time.Second))
	s.must(s.relay.Thaw())
	repair.Exit()
	s.WaitConfirmed()
	if stored := s.Count(); stored != s.written {
		t.Errorf("the stream has %d of %d events", stored, s.written)
	}
}

// A lock_timeout of the database must not end the wait for a long migration.
func TestInterruptedRepairOutwaitsTheMigration(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	// The lock_timeout also limits a new slot's wait for the transactions of all databases.
	s := newScene(t, harness.Config{Postgres: ownPostgres(t, nil)})
	s.deliver(3, noAudit)
	s.loseSlot(2)
	s.Exec(fmt.Sprintf(`ALTER DATABASE %q SET lock_timeout = '1s'`, s.Conn.Config().Database))
	var repair *harness.Relay
	s.holdResponse(readOfSnapshot(), func() { repair = s.StartCommand("repair", "--yes") })
	s.startMigration(`SET lock_timeout = 0; ` + addColumn + `; SELECT pg_sleep(4)`)()
	s.PGProxy.Release()
	s.endsWith(repair, 0, givingWay, "2 events were sent")
}

// The role has connections for the comparison, its snapshot and the receipts, and none for a watcher.
func TestWatcherLeavesAConnectionForTheReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: asLongWorkQueue})
	s.deliver(3, noAudit)
	s.writeUnpublished(50)
	s.WaitConfirmed()
	_, database := s.limitedRole(3)

	var repair *harness.Relay
	s.holdAcks(1, func() { repair = s.StartCommand("repair", "--yes", "--database-url", database) })
	s.awaitAge(3 * time.Second) // the watcher has looked by then
	s.NATSProxy.Release()
	// On a busy machine the held acks time out, and the repair reads its messages back, so they must stay until then.
	s.awaitCount(53)
	worker := s.startWorker()
	s.endsWith(repair, 0)
	s.hasReceived(worker, eventIDs(1, 53))
}

// Behind a migration, the application's pools can take every connection. The next attempt must wait for the receipts.
func TestInterruptedRepairWaitsForItsReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: asWorkQueue})
	s.createdAt = "now() + i * interval '1 us'"
	worker := s.startWorker()
	s.deliver(3, noAudit)
	s.writeUnpublished(beyondWindow)
	s.WaitConfirmed()
	role, database := s.limitedRole(10)
	database = strings.Replace(database, sandbox.PG(t).Addr(), s.PGProxy.Addr(), 1)

	var repair *harness.Relay
	s.holdSupply(heldAfter, func() { repair = s.StartCommand("repair", "--yes", "--database-url", database) })
	// The watcher has connected, and the recorder has hung up.
	s.await(`SELECT count(*) = 3 AND bool_or(query LIKE '%pg_blocking_pids%') FROM pg_stat_activity WHERE usename = $1`, role)
	admit := s.migrateWithoutFreeConnections(role)
	s.PGProxy.Release()
	s.awaitAge(8 * time.Second) // a repair that ends gives its receipts up sooner
	admit()
	s.endsWith(repair, 0, givingWay)
	s.hasReceived(worker, eventIDs(1, s.written))
}

// The same, if the migration comes when the repair has read all its rows, and waits only for their acks.
func TestRepairThatHasReadItsRowsWaitsForItsReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: asWorkQueue})
	s.createdAt = "now() + i * interval '1 us'"
	s.deliver(3, noAudit)
	s.writeUnpublished(50)
	s.WaitConfirmed()
	role, database := s.limitedRole(10)

	var repair *harness.Relay
	s.holdAcks(1, func() { repair = s.StartCommand("repair", "--yes", "--database-url", database) })
	s.await(`SELECT count(*) = 3 AND bool_or(query LIKE '%pg_blocking_pids%') FROM pg_stat_activity WHERE usename = $1`, role)
	admit := s.migrateWithoutFreeConnections(role)
	s.NATSProxy.Release()
	// On a busy machine the held acks time out, and the repair reads its messages back, so they must stay until then.
	s.awaitCount(53)
	worker := s.startWorker()
	s.awaitAge(8 * time.Second) // a repair that ends gives its receipts up sooner
	admit()
	s.endsWith(repair, 0)
	s.hasReceived(worker, eventIDs(1, s.written))
	s.expect(0, reply{"unknown": 0, "missing": 0}, "verify")
}

// No migration is involved: PostgreSQL refuses new connections when the last acks arrive.
func TestRepairOutwaitsARefusalOfItsReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, harness.Config{Stream: asWorkQueue})
	s.createdAt = "now() + i * interval '1 us'"
	s.deliver(3, noAudit)
	s.writeUnpublished(50)
	s.WaitConfirmed()
	role, database := s.limitedRole(10)

	var repair *harness.Relay
	s.holdAcks(1, func() { repair = s.StartCommand("repair", "--yes", "--database-url", database) })
	s.Exec(fmt.Sprintf(`ALTER ROLE %q NOLOGIN`, role))
	s.NATSProxy.Release()
	s.awaitCount(53)
	worker := s.startWorker()
	s.awaitAge(8 * time.Second) // a repair that ends gives its receipts up sooner
	s.Exec(fmt.Sprintf(`ALTER ROLE %q LOGIN`, role))
	s.endsWith(repair, 0)
	s.hasReceived(worker, eventIDs(1, s.written))
	s.expect(0, reply{"unknown": 0, "missing": 0}, "verify")
}

// limitedRole creates a role with the owner's privileges and so many connections, and returns it with its URL.
func (s *scene) limitedRole(connections int) (role, database string) {
	s.t.Helper()
	parsed, err := url.Parse(s.Database)
	s.must(err)
	role = sandbox.Name(s.t)
	s.Exec(fmt.Sprintf(`CREATE ROLE %q LOGIN PASSWORD 'secret' CONNECTION LIMIT %d IN ROLE %q`, role, connections, parsed.User.Username()))
	parsed.User = url.UserPassword(role, "secret")
	return role, parsed.String()
}

// migrateWithoutFreeConnections runs a migration, and leaves a role no further connection until admit is called.
//
// The limit falls only when the migration waits, because until then the watcher would give its own connection up.
// Before that, NOLOGIN keeps the recorder from connecting.
func (s *scene) migrateWithoutFreeConnections(role string) (admit func()) {
	s.t.Helper()
	s.Exec(fmt.Sprintf(`ALTER ROLE %q NOLOGIN`, role))
	awaitMigration := s.startMigration(addColumn)
	s.Exec(fmt.Sprintf(`ALTER ROLE %q LOGIN CONNECTION LIMIT 0`, role))
	awaitMigration()
	return func() { s.Exec(fmt.Sprintf(`ALTER ROLE %q CONNECTION LIMIT 10`, role)) }
}

// migrateInMidSend starts a repair, and makes it give way while events are in flight.
func (s *scene) migrateInMidSend(command ...string) (repair *harness.Relay) {
	s.t.Helper()
	s.holdSupply(heldAfter, func() { repair = s.StartCommand(command...) })
	s.migrateAndWrite()
	s.PGProxy.Release()
	return repair
}
