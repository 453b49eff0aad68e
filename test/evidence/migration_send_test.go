package evidence

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A work queue removes each message at once, and its duplicate window has passed when the repair starts again. So only the
// receipts tell which events were sent.
func TestInterruptedRepairOnAWorkQueue(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, interrupt := range map[string]func(*fixture.Scene){
		"a migration beside a repair": func(s *fixture.Scene) {
			s.LoseSlot(fixture.BeyondWindow)
			repair := migrateInMidSend(s, "repair", "--yes", "--json")
			s.EndsWith(repair, 0, fixture.GivingWay, fmt.Sprintf(`"sent": %d,`, fixture.BeyondWindow+1), `"possible_duplicates": 0`)
		},
		"a migration beside a repair beside the leader": func(s *fixture.Scene) {
			s.WriteUnpublished(fixture.BeyondWindow)
			s.WaitConfirmed()
			var repair *harness.Relay
			s.HoldSupply(fixture.HeldAfter, func() { repair = s.StartCommand("repair", "--yes", "--json") })
			s.StartMigration(fixture.AddColumn)()
			s.PGProxy.Release()
			s.EndsWith(repair, 0, fixture.GivingWay, fmt.Sprintf(`"sent": %d,`, fixture.BeyondWindow))
		},
		"a migration beside the automatic repair": func(s *fixture.Scene) {
			s.LoseSlot(fixture.BeyondWindow)
			s.Relay = migrateInMidSend(s, "run", "--listen=127.0.0.1:0", fixture.Healing, fixture.NoAudit)
			s.Relay.WaitLog("code=slot_repaired")
			harness.Says(s.T, "the log", s.Relay.Log(), fixture.GivingWay, fmt.Sprintf("sent=%d ", fixture.BeyondWindow+1), "possible_duplicates=0")
			awaitPage(s, "/metrics", fmt.Sprintf("relay_slot_repair_sent_events_total %d\n", fixture.BeyondWindow+1))
			s.HasRecordedNoFailure()
		},
		"SIGTERM": func(s *fixture.Scene) {
			s.LoseSlot(fixture.BeyondWindow)
			before := s.LastSequence()
			var repair *harness.Relay
			s.HoldAcks(fixture.HeldAfter, func() { repair = s.StartCommand("repair", "--yes") })
			s.NATSProxy.Delay(300 * time.Millisecond) // so events are in flight whenever the signal arrives
			s.NATSProxy.Release()
			if code := repair.Terminate(); code != 1 {
				s.T.Fatalf("exit code %d", code)
			}
			s.NATSProxy.Delay(0)
			s.AwaitCount(0)
			sent := s.LastSequence() - before
			s.Expect(3, fixture.Reply{"unknown": 0, "missing": fixture.BeyondWindow - sent}, "verify")
			s.Expect(0, fixture.Reply{"sent": fixture.BeyondWindow - sent, "possible_duplicates": 0}, "repair", "--yes")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "a migration beside a repair beside the leader" || name == "a migration beside the automatic repair" {
				sandbox.Full(t)
			}
			s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"}), Stream: harness.AsWorkQueue})
			s.CreatedAt = "now() + i * interval '1 us'" // it orders the rows of one statement
			worker := s.StartWorker()
			s.Deliver(3, fixture.NoAudit)
			interrupt(s)
			s.HasReceived(worker, fixture.EventIDs(1, s.Written))
			s.Expect(0, fixture.Reply{"unknown": 0, "missing": 0}, "verify")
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
		costly     bool
	}{
		"rows in doubt":                 {beforeFork: true},
		"rows in doubt, automatic":      {costly: true, beforeFork: true, automatic: true},
		"rolled-back events":            {costly: true},
		"rolled-back events, automatic": {automatic: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if c.costly {
				sandbox.Full(t)
			}
			pg := harness.OwnPostgres(t, map[string]string{"track_commit_timestamp": "on"})
			s := fixture.NewScene(t, harness.Config{Postgres: pg, Stream: harness.AsWorkQueue})
			s.Deliver(3, fixture.NoAudit)
			s.Stop()
			s.CreatedAt = "now() - interval '1 s' + i * interval '1 us'"
			if c.beforeFork {
				s.Write(2)
				s.Write(fixture.BeyondWindow)
			}
			fixture.ChangeFor(t, pg.Backup, s)
			if c.beforeFork { // on the old primary, the leader does not come to the backlog
				s.DeliverOnly(2)
			} else {
				s.Deliver(2, fixture.NoAudit)
				s.Stop()
			}
			worker := s.StartWorker()
			s.AwaitCount(0)
			fixture.ChangeFor(t, pg.Restore)
			fixture.ChangeFor(t, pg.Promote, s)
			s.AwaitAge(200 * time.Millisecond)
			s.CreatedAt = "now() + i * interval '1 us'"
			want := fixture.EventIDs(1, 5)
			if c.beforeFork {
				want = append(want, fixture.EventIDs(4, 5)...) // the duplicate window has passed
			} else {
				s.Write(fixture.BeyondWindow)
			}

			if c.automatic {
				s.Relay = migrateInMidSend(s, "run", "--listen=", fixture.Healing, fixture.NoAudit)
				s.Relay.WaitLog("code=slot_repaired")
			} else {
				s.EndsWith(migrateInMidSend(s, "repair", "--yes"), 0, fixture.GivingWay)
			}
			s.HasReceived(worker, append(want, fixture.EventIDs(6, s.Written)...))
		})
	}
}

// The second attempt cannot tell the unsent events from pending ones until the leader has confirmed further WAL.
func TestInterruptedRepairWaitsForTheLeader(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{})
	s.Deliver(3, fixture.NoAudit, "--session-timeout=10m")
	s.WriteUnpublished(fixture.BeyondWindow)
	s.WaitConfirmed()
	var repair *harness.Relay
	wait := "--wait=" + fixture.Unhurried(2*time.Second).String()
	s.HoldSupply(fixture.HeldAfter, func() { repair = s.StartCommand("repair", "--yes", wait) })
	s.Must(s.Relay.Freeze(t.Context()))
	s.MigrateAndWrite()
	s.PGProxy.Release()
	// The repair first stores the events that it has read, and yields to the frozen leader for 10 s after each second.
	sandbox.WaitFor(t, 4*harness.Limit, "the repair gives way", func() (bool, error) {
		return strings.Contains(repair.Log(), fixture.GivingWay), nil
	})
	s.AwaitAge(3 * fixture.Unhurried(2*time.Second))
	s.Must(s.Relay.Thaw())
	repair.Exit()
	s.WaitConfirmed()
	if stored := s.Count(); stored != s.Written {
		t.Errorf("the stream has %d of %d events", stored, s.Written)
	}
}

// A lock_timeout of the database must not end the wait for a long migration.
func TestInterruptedRepairOutwaitsTheMigration(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	// The lock_timeout also limits a new slot's wait for the transactions of all databases.
	s := fixture.NewScene(t, harness.Config{Postgres: harness.OwnPostgres(t, nil)})
	s.Deliver(3, fixture.NoAudit)
	s.LoseSlot(2)
	s.Exec(fmt.Sprintf(`ALTER DATABASE %q SET lock_timeout = '1s'`, s.Conn.Config().Database))
	var repair *harness.Relay
	s.HoldResponse(fixture.ReadOfSnapshot(), func() { repair = s.StartCommand("repair", "--yes") })
	s.StartMigration(`SET lock_timeout = 0; ` + fixture.AddColumn + `; SELECT pg_sleep(4)`)()
	s.PGProxy.Release()
	s.EndsWith(repair, 0, fixture.GivingWay, "2 events were sent")
}

// The role has connections for the comparison, its snapshot and the receipts, and none for a watcher.
func TestWatcherLeavesAConnectionForTheReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: asLongWorkQueue})
	s.Deliver(3, fixture.NoAudit)
	s.WriteUnpublished(50)
	s.WaitConfirmed()
	_, database := limitedRole(s, 3)

	var repair *harness.Relay
	s.HoldAcks(1, func() { repair = s.StartCommand("repair", "--yes", "--database-url", database) })
	s.AwaitAge(3 * time.Second) // the watcher has looked by then
	s.NATSProxy.Release()
	// On a busy machine the held acks time out, and the repair reads its messages back, so they must stay until then.
	s.AwaitCount(53)
	worker := s.StartWorker()
	s.EndsWith(repair, 0)
	s.HasReceived(worker, fixture.EventIDs(1, 53))
}

// Behind a migration, the application's pools can take every connection. The next attempt must wait for the receipts.
func TestInterruptedRepairWaitsForItsReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.AsWorkQueue})
	s.CreatedAt = "now() + i * interval '1 us'"
	worker := s.StartWorker()
	s.Deliver(3, fixture.NoAudit)
	s.WriteUnpublished(fixture.BeyondWindow)
	s.WaitConfirmed()
	role, database := limitedRole(s, 10)
	database = strings.Replace(database, sandbox.PG(t).Addr(), s.PGProxy.Addr(), 1)

	var repair *harness.Relay
	s.HoldSupply(fixture.HeldAfter, func() { repair = s.StartCommand("repair", "--yes", "--database-url", database) })
	// The watcher has connected, and the recorder has hung up.
	s.Await(`SELECT count(*) = 3 AND bool_or(query LIKE '%pg_blocking_pids%') FROM pg_stat_activity WHERE usename = $1`, role)
	admit := migrateWithoutFreeConnections(s, role)
	s.PGProxy.Release()
	s.AwaitAge(8 * time.Second) // a repair that ends gives its receipts up sooner
	admit()
	s.EndsWith(repair, 0, fixture.GivingWay)
	s.HasReceived(worker, fixture.EventIDs(1, s.Written))
}

// The same, if the migration comes when the repair has read all its rows, and waits only for their acks.
func TestRepairThatHasReadItsRowsWaitsForItsReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.AsWorkQueue})
	s.CreatedAt = "now() + i * interval '1 us'"
	s.Deliver(3, fixture.NoAudit)
	s.WriteUnpublished(50)
	s.WaitConfirmed()
	role, database := limitedRole(s, 10)

	var repair *harness.Relay
	s.HoldAcks(1, func() { repair = s.StartCommand("repair", "--yes", "--database-url", database) })
	s.Await(`SELECT count(*) = 3 AND bool_or(query LIKE '%pg_blocking_pids%') FROM pg_stat_activity WHERE usename = $1`, role)
	admit := migrateWithoutFreeConnections(s, role)
	s.NATSProxy.Release()
	// On a busy machine the held acks time out, and the repair reads its messages back, so they must stay until then.
	s.AwaitCount(53)
	worker := s.StartWorker()
	s.AwaitAge(8 * time.Second) // a repair that ends gives its receipts up sooner
	admit()
	s.EndsWith(repair, 0)
	s.HasReceived(worker, fixture.EventIDs(1, s.Written))
	s.Expect(0, fixture.Reply{"unknown": 0, "missing": 0}, "verify")
}

// No migration is involved: PostgreSQL refuses new connections when the last acks arrive.
func TestRepairOutwaitsARefusalOfItsReceipts(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := fixture.NewScene(t, harness.Config{Stream: harness.AsWorkQueue})
	s.CreatedAt = "now() + i * interval '1 us'"
	s.Deliver(3, fixture.NoAudit)
	s.WriteUnpublished(50)
	s.WaitConfirmed()
	role, database := limitedRole(s, 10)

	var repair *harness.Relay
	s.HoldAcks(1, func() { repair = s.StartCommand("repair", "--yes", "--database-url", database) })
	s.Exec(fmt.Sprintf(`ALTER ROLE %q NOLOGIN`, role))
	s.NATSProxy.Release()
	s.AwaitCount(53)
	worker := s.StartWorker()
	s.AwaitAge(8 * time.Second) // a repair that ends gives its receipts up sooner
	s.Exec(fmt.Sprintf(`ALTER ROLE %q LOGIN`, role))
	s.EndsWith(repair, 0)
	s.HasReceived(worker, fixture.EventIDs(1, s.Written))
	s.Expect(0, fixture.Reply{"unknown": 0, "missing": 0}, "verify")
}

// limitedRole creates a role with the owner's privileges and so many connections, and returns it with its URL.
func limitedRole(s *fixture.Scene, connections int) (role, database string) {
	s.T.Helper()
	parsed, err := url.Parse(s.Database)
	s.Must(err)
	role = sandbox.Name(s.T)
	s.Exec(fmt.Sprintf(`CREATE ROLE %q LOGIN PASSWORD 'secret' CONNECTION LIMIT %d IN ROLE %q`, role, connections, parsed.User.Username()))
	parsed.User = url.UserPassword(role, "secret")
	return role, parsed.String()
}

// migrateWithoutFreeConnections runs a migration, and leaves a role no further connection until admit is called.
//
// The limit falls only when the migration waits, because until then the watcher would give its own connection up.
// Before that, NOLOGIN keeps the recorder from connecting.
func migrateWithoutFreeConnections(s *fixture.Scene, role string) (admit func()) {
	s.T.Helper()
	s.Exec(fmt.Sprintf(`ALTER ROLE %q NOLOGIN`, role))
	awaitMigration := s.StartMigration(fixture.AddColumn)
	s.Exec(fmt.Sprintf(`ALTER ROLE %q LOGIN CONNECTION LIMIT 0`, role))
	awaitMigration()
	return func() { s.Exec(fmt.Sprintf(`ALTER ROLE %q CONNECTION LIMIT 10`, role)) }
}

// migrateInMidSend starts a repair, and makes it give way while events are in flight.
func migrateInMidSend(s *fixture.Scene, command ...string) (repair *harness.Relay) {
	s.T.Helper()
	s.HoldSupply(fixture.HeldAfter, func() { repair = s.StartCommand(command...) })
	s.MigrateAndWrite()
	s.PGProxy.Release()
	return repair
}
