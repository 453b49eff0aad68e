package evidence

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/relay/relay/internal/app"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Each activity is held while it has its lock on the outbox. A migration then waits for that lock, and an insert for the migration.
func TestRelayGivesWayToAMigration(t *testing.T) {
	t.Parallel()
	activities := map[string]func(*fixture.Scene){
		"verify":                     verifyBesideMigration,
		"accept":                     acceptBesideMigration,
		"audit":                      auditBesideMigration,
		"repair":                     repairBesideMigration,
		"automatic repair":           healBesideMigration,
		"repair without NATS":        repairWithoutNATSBesideMigration,
		"repair whose output blocks": blockedRepairBesideMigration,
	}
	for _, major := range lockMajors(t) {
		t.Run(fmt.Sprint(major), func(t *testing.T) {
			t.Parallel()
			pg := sandbox.PG(t)
			if major != pg.Major() {
				pg = harness.PostgresOf(t, major, nil)
			}
			for table, ddl := range map[string][]string{"plain": nil, "partitioned": fixture.OutboxByTopic()} {
				for name, activity := range activities {
					t.Run(table+" "+name, func(t *testing.T) {
						t.Parallel()
						sandbox.LongExcept(t, "plain_automatic_repair")
						activity(fixture.NewScene(t, harness.Config{Postgres: pg, DDL: ddl}))
					})
				}
			}
		})
	}
}

// interrupted starts a command, and lets it give way once. It returns the command's output.
func interrupted(s *fixture.Scene, wantCode int, command ...string) string {
	s.T.Helper()
	var process *harness.Relay
	s.HoldResponse(fixture.ReadOfSnapshot(), func() { process = s.StartCommand(command...) })
	s.MigrateAndWrite()
	s.PGProxy.Release()
	if code := process.Exit(); code != wantCode {
		s.T.Fatalf("exit code %d, want %d", code, wantCode)
	}
	harness.Says(s.T, command[0], process.Log(), fixture.GivingWay, "needs an exclusive lock on the outbox")
	return process.Log()
}

func verifyBesideMigration(s *fixture.Scene) {
	s.Deliver(3, fixture.NoAudit)
	s.LoseSlot(2)
	harness.Says(s.T, "verify", interrupted(s, 3, "verify", "--json"), `"missing": 3`, `"stored": 3`)
}

func acceptBesideMigration(s *fixture.Scene) {
	s.Deliver(3, fixture.NoAudit)
	s.WriteUnpublished(2)
	harness.Says(s.T, "accept", interrupted(s, 0, "accept", "--yes", "--only", fixture.WhereEvent("<=", 5)), "2 events were abandoned")
	s.ExpectIDs(append(fixture.EventIDs(1, 3), fixture.EventID(6)))
}

const sweptFromSnapshot = "full=true snapshot=true"

func auditBesideMigration(s *fixture.Scene) {
	s.Deliver(3, fixture.NoAudit)
	eraseLedger(s)
	s.HoldResponse(fixture.ReadOfSnapshot(), func() { s.Run(fixture.AuditOften) })
	s.MigrateAndWrite()
	s.PGProxy.Release()
	s.Relay.WaitLog(sweptFromSnapshot)
	harness.Says(s.T, "the log", s.Relay.Log(), fixture.GivingWay)
	if strings.Contains(s.Relay.Log(), "the audit fail") {
		s.T.Error("the audit has counted a failure")
	}
	s.ExpectIDs(fixture.EventIDs(1, 4))
}

func repairBesideMigration(s *fixture.Scene) {
	s.Deliver(3, fixture.NoAudit)
	s.LoseSlot(2)
	harness.Says(s.T, "repair", interrupted(s, 0, "repair", "--yes"), "3 events were sent")
	s.Deliver(1, fixture.NoAudit)
	s.ExpectIDs(fixture.EventIDs(1, 7))
}

func healBesideMigration(s *fixture.Scene) {
	s.Deliver(3, fixture.NoAudit)
	s.LoseSlot(2)
	s.HoldResponse(fixture.ReadOfSnapshot(), func() { s.Relay = s.Start(fixture.Healing, fixture.NoAudit) })
	s.MigrateAndWrite()
	s.PGProxy.Release()
	s.Relay.WaitLog("code=slot_repaired")
	harness.Says(s.T, "the log", s.Relay.Log(), fixture.GivingWay, "sent=3 ")
	s.HasRecordedNoFailure()
	s.Deliver(1)
	s.ExpectIDs(fixture.EventIDs(1, 7))
}

// NATS goes away after the first event, and stays away until the repair has noticed.
func repairWithoutNATSBesideMigration(s *fixture.Scene) {
	s.Deliver(3, fixture.NoAudit)
	s.LoseSlot(2)
	var repair *harness.Relay
	s.HoldAcks(1, func() { repair = s.StartCommand("repair", "--yes") })
	s.Must(s.NATSProxy.Refuse(s.T.Context(), true))
	s.NATSProxy.Cut()
	repair.WaitLog("sending pauses")
	s.MigrateAndWrite()
	s.Must(s.NATSProxy.Refuse(s.T.Context(), false))
	if code := repair.Exit(); code != 0 {
		s.T.Fatalf("exit code %d", code)
	}
	s.Run(fixture.NoAudit)
	s.ExpectIDs(fixture.EventIDs(1, 6))
}

// NATS goes away while the plan is waiting for its reader, so the repair has to wait for it before its second comparison.
func blockedRepairBesideMigration(s *fixture.Scene) {
	s.Deliver(3, fixture.NoAudit)
	s.WriteUnpublished(2)
	output, stdout := io.Pipe()
	logFile, err := os.Create(filepath.Join(s.T.TempDir(), "log"))
	s.Must(err)
	defer logFile.Close()
	log := func() string {
		text, err := os.ReadFile(logFile.Name())
		s.Must(err)
		return string(text)
	}
	var code int
	var running sync.WaitGroup
	running.Go(func() {
		defer stdout.Close()
		code = app.Run(s.Context(), append([]string{"relay"}, s.Args("repair", "--yes")...), stdout, logFile, nil)
	})
	s.T.Cleanup(func() {
		_ = output.Close()
		running.Wait()
	})
	_, err = output.Read(make([]byte, 1))
	s.Must(err)
	s.MigrateAndWrite()
	s.WaitCount(4)

	s.Must(s.NATSProxy.Refuse(s.T.Context(), true))
	var printed bytes.Buffer
	running.Go(func() { _, _ = io.Copy(&printed, output) })
	sandbox.WaitFor(s.T, harness.Limit, "the repair waits for NATS", func() (bool, error) {
		return strings.Contains(log(), "sending pauses"), fmt.Errorf("its log: %s", log())
	})
	s.Must(s.NATSProxy.Refuse(s.T.Context(), false))
	running.Wait()
	if plans := strings.Count(printed.String(), "relay repair will:"); code != 0 || plans != 1 {
		s.T.Fatalf("exit code %d after %d plans:\n%s%s", code, plans, &printed, log())
	}
	harness.Says(s.T, "repair", printed.String(), "2 events were sent")
	harness.Says(s.T, "the log", log(), fixture.GivingWay)
	s.ExpectIDs(slices.Concat(fixture.EventIDs(1, 3), fixture.EventIDs(6, 6), fixture.EventIDs(4, 5)))
}

// Once a migration waits for one of relay's connections, no other one may ask for the table: PostgreSQL cannot see that cycle.
// relay gets no further connection here, so nothing gives way, and the work itself has to end.
func TestNoDeadlockWithAMigration(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	// Up to PostgreSQL 15, an inspection locks only the partitions.
	const migration = `ALTER TABLE outbox_a ALTER payload SET DEFAULT '{}'`
	queueBehind := func(s *fixture.Scene) {
		wait := s.StartMigration(migration)
		s.Must(s.PGProxy.Refuse(s.T.Context(), true))
		s.PGProxy.Release()
		wait()
		s.Must(s.PGProxy.Refuse(s.T.Context(), false))
	}
	t.Run("audit", func(t *testing.T) {
		t.Parallel()
		s := fixture.NewScene(t, harness.Config{DDL: fixture.OutboxByTopic()})
		s.Deliver(3, fixture.NoAudit)
		eraseLedger(s)
		s.HoldResponse(fixture.ReadOfSnapshot(), func() { s.Run(fixture.AuditOften) })
		queueBehind(s)
		s.Relay.WaitLog(sweptFromSnapshot)
	})
	t.Run("repair beside earlier rows", func(t *testing.T) {
		t.Parallel()
		s := fixture.NewScene(t, harness.Config{DDL: fixture.OutboxByTopic(), NoSlot: true})
		s.Write(3)
		s.MustDo("slot", "create")
		s.Deliver(1, fixture.NoAudit)
		var repair *harness.Relay
		s.HoldResponse(fixture.ReadOfSnapshot(), func() { repair = s.StartCommand("repair", "--yes") })
		queueBehind(s)
		repair.WaitLog("there is nothing to send")
	})
	t.Run("repair of deleted rows", func(t *testing.T) {
		t.Parallel()
		s := fixture.NewScene(t, harness.Config{DDL: fixture.OutboxByTopic()})
		s.Deliver(3, fixture.NoAudit)
		s.LoseSlot(0)
		s.Exec(`DELETE FROM outbox`)
		var repair *harness.Relay
		s.HoldResponse(fixture.ReadOfSnapshot(), func() { repair = s.StartCommand("repair", "--dry-run") })
		wait := s.StartMigration(migration)
		s.Must(s.PGProxy.Refuse(t.Context(), true))
		s.PGProxy.Release()
		wait() // the second look for the last delivered row is the one query that must lock the table from outside
		repair.WaitLog(fixture.GivingWay)
	})
	t.Run("setup", func(t *testing.T) {
		t.Parallel()
		s := fixture.NewScene(t, harness.Config{DDL: fixture.OutboxByTopic(), NoSlot: true})
		s.Write(3)
		var create *harness.Relay
		count := func(m sandbox.PgMessage) bool { return fixture.IsTag(m, "DECLARE CURSOR") }
		s.HoldResponse(count, func() { create = s.StartCommand("slot", "create", "--json") })
		wait := s.StartMigration(migration)
		s.PGProxy.Release()
		wait()
		s.EndsWith(create, 0, `"earlier_rows": 3`) // a cycle ends with a timeout, and without this count
		s.Expect(0, fixture.Reply{"earlier": 3}, "verify")
	})
}
