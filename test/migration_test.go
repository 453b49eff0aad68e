package test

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
	"github.com/relay/relay/test/harness"
)

// Each activity is held while it has its lock on the outbox. A migration then waits for that lock, and an insert for the migration.
func TestRelayGivesWayToAMigration(t *testing.T) {
	t.Parallel()
	activities := map[string]func(*scene){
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
				pg = postgresOf(t, major, nil)
			}
			for table, ddl := range map[string][]string{"plain": nil, "partitioned": outboxByTopic()} {
				for name, activity := range activities {
					t.Run(table+" "+name, func(t *testing.T) {
						t.Parallel()
						sandbox.LongExcept(t, "plain_automatic_repair")
						activity(newScene(t, harness.Config{Postgres: pg, DDL: ddl}))
					})
				}
			}
		})
	}
}

// interrupted starts a command, and lets it give way once. It returns the command's output.
func (s *scene) interrupted(wantCode int, command ...string) string {
	s.t.Helper()
	var process *harness.Relay
	s.holdResponse(readOfSnapshot(), func() { process = s.StartCommand(command...) })
	s.migrateAndWrite()
	s.PGProxy.Release()
	if code := process.Exit(); code != wantCode {
		s.t.Fatalf("exit code %d, want %d", code, wantCode)
	}
	says(s.t, command[0], process.Log(), givingWay, "needs an exclusive lock on the outbox")
	return process.Log()
}

func verifyBesideMigration(s *scene) {
	s.deliver(3, noAudit)
	s.loseSlot(2)
	says(s.t, "verify", s.interrupted(3, "verify", "--json"), `"missing": 3`, `"stored": 3`)
}

func acceptBesideMigration(s *scene) {
	s.deliver(3, noAudit)
	s.writeUnpublished(2)
	says(s.t, "accept", s.interrupted(0, "accept", "--yes", "--only", whereEvent("<=", 5)), "2 events were abandoned")
	s.ExpectIDs(append(eventIDs(1, 3), eventID(6)))
}

const sweptFromSnapshot = "full=true snapshot=true"

func auditBesideMigration(s *scene) {
	s.deliver(3, noAudit)
	s.eraseLedger()
	s.holdResponse(readOfSnapshot(), func() { s.run(auditOften) })
	s.migrateAndWrite()
	s.PGProxy.Release()
	s.relay.WaitLog(sweptFromSnapshot)
	says(s.t, "the log", s.relay.Log(), givingWay)
	if strings.Contains(s.relay.Log(), "the audit fail") {
		s.t.Error("the audit has counted a failure")
	}
	s.ExpectIDs(eventIDs(1, 4))
}

func repairBesideMigration(s *scene) {
	s.deliver(3, noAudit)
	s.loseSlot(2)
	says(s.t, "repair", s.interrupted(0, "repair", "--yes"), "3 events were sent")
	s.deliver(1, noAudit)
	s.ExpectIDs(eventIDs(1, 7))
}

func healBesideMigration(s *scene) {
	s.deliver(3, noAudit)
	s.loseSlot(2)
	s.holdResponse(readOfSnapshot(), func() { s.relay = s.Start(healing, noAudit) })
	s.migrateAndWrite()
	s.PGProxy.Release()
	s.relay.WaitLog("code=slot_repaired")
	says(s.t, "the log", s.relay.Log(), givingWay, "sent=3 ")
	s.hasRecordedNoFailure()
	s.deliver(1)
	s.ExpectIDs(eventIDs(1, 7))
}

// NATS goes away after the first event, and stays away until the repair has noticed.
func repairWithoutNATSBesideMigration(s *scene) {
	s.deliver(3, noAudit)
	s.loseSlot(2)
	var repair *harness.Relay
	s.holdAcks(1, func() { repair = s.StartCommand("repair", "--yes") })
	s.must(s.NATSProxy.Refuse(s.t.Context(), true))
	s.NATSProxy.Cut()
	repair.WaitLog("sending pauses")
	s.migrateAndWrite()
	s.must(s.NATSProxy.Refuse(s.t.Context(), false))
	if code := repair.Exit(); code != 0 {
		s.t.Fatalf("exit code %d", code)
	}
	s.run(noAudit)
	s.ExpectIDs(eventIDs(1, 6))
}

// NATS goes away while the plan is waiting for its reader, so the repair has to wait for it before its second comparison.
func blockedRepairBesideMigration(s *scene) {
	s.deliver(3, noAudit)
	s.writeUnpublished(2)
	output, stdout := io.Pipe()
	logFile, err := os.Create(filepath.Join(s.t.TempDir(), "log"))
	s.must(err)
	defer logFile.Close()
	log := func() string {
		text, err := os.ReadFile(logFile.Name())
		s.must(err)
		return string(text)
	}
	var code int
	var running sync.WaitGroup
	running.Go(func() {
		defer stdout.Close()
		code = app.Run(s.Context(), append([]string{"relay"}, s.Args("repair", "--yes")...), stdout, logFile, nil)
	})
	s.t.Cleanup(func() {
		_ = output.Close()
		running.Wait()
	})
	_, err = output.Read(make([]byte, 1))
	s.must(err)
	s.migrateAndWrite()
	s.WaitCount(4)

	s.must(s.NATSProxy.Refuse(s.t.Context(), true))
	var printed bytes.Buffer
	running.Go(func() { _, _ = io.Copy(&printed, output) })
	sandbox.WaitFor(s.t, harness.Limit, "the repair waits for NATS", func() (bool, error) {
		return strings.Contains(log(), "sending pauses"), fmt.Errorf("its log: %s", log())
	})
	s.must(s.NATSProxy.Refuse(s.t.Context(), false))
	running.Wait()
	if plans := strings.Count(printed.String(), "relay repair will:"); code != 0 || plans != 1 {
		s.t.Fatalf("exit code %d after %d plans:\n%s%s", code, plans, &printed, log())
	}
	says(s.t, "repair", printed.String(), "2 events were sent")
	says(s.t, "the log", log(), givingWay)
	s.ExpectIDs(slices.Concat(eventIDs(1, 3), eventIDs(6, 6), eventIDs(4, 5)))
}

// Once a migration waits for one of relay's connections, no other one may ask for the table: PostgreSQL cannot see that cycle.
// relay gets no further connection here, so nothing gives way, and the work itself has to end.
func TestNoDeadlockWithAMigration(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	// Up to PostgreSQL 15, an inspection locks only the partitions.
	const migration = `ALTER TABLE outbox_a ALTER payload SET DEFAULT '{}'`
	queueBehind := func(s *scene) {
		wait := s.startMigration(migration)
		s.must(s.PGProxy.Refuse(s.t.Context(), true))
		s.PGProxy.Release()
		wait()
		s.must(s.PGProxy.Refuse(s.t.Context(), false))
	}
	t.Run("audit", func(t *testing.T) {
		t.Parallel()
		s := newScene(t, harness.Config{DDL: outboxByTopic()})
		s.deliver(3, noAudit)
		s.eraseLedger()
		s.holdResponse(readOfSnapshot(), func() { s.run(auditOften) })
		queueBehind(s)
		s.relay.WaitLog(sweptFromSnapshot)
	})
	t.Run("repair beside earlier rows", func(t *testing.T) {
		t.Parallel()
		s := newScene(t, harness.Config{DDL: outboxByTopic(), NoSlot: true})
		s.write(3)
		s.MustDo("slot", "create")
		s.deliver(1, noAudit)
		var repair *harness.Relay
		s.holdResponse(readOfSnapshot(), func() { repair = s.StartCommand("repair", "--yes") })
		queueBehind(s)
		repair.WaitLog("there is nothing to send")
	})
	t.Run("repair of deleted rows", func(t *testing.T) {
		t.Parallel()
		s := newScene(t, harness.Config{DDL: outboxByTopic()})
		s.deliver(3, noAudit)
		s.loseSlot(0)
		s.Exec(`DELETE FROM outbox`)
		var repair *harness.Relay
		s.holdResponse(readOfSnapshot(), func() { repair = s.StartCommand("repair", "--dry-run") })
		wait := s.startMigration(migration)
		s.must(s.PGProxy.Refuse(t.Context(), true))
		s.PGProxy.Release()
		wait() // the second look for the last delivered row is the one query that must lock the table from outside
		repair.WaitLog(givingWay)
	})
	t.Run("setup", func(t *testing.T) {
		t.Parallel()
		s := newScene(t, harness.Config{DDL: outboxByTopic(), NoSlot: true})
		s.write(3)
		var create *harness.Relay
		count := func(m sandbox.PgMessage) bool { return isTag(m, "DECLARE CURSOR") }
		s.holdResponse(count, func() { create = s.StartCommand("slot", "create", "--json") })
		wait := s.startMigration(migration)
		s.PGProxy.Release()
		wait()
		s.endsWith(create, 0, `"earlier_rows": 3`) // a cycle ends with a timeout, and without this count
		s.expect(0, reply{"earlier": 3}, "verify")
	})
}
