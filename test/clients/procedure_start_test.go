package clients

import (
	"fmt"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/test/harness"
)

// runOwnConsumer leaves what a team's own consumer does that has handled all events: their effects, its acks, and a
// table with other ids.
func (o *operator) runOwnConsumer() {
	o.T.Helper()
	o.Exec(`DROP TABLE ` + inboxrow.Tables + `; CREATE TABLE processed_events (event_id text PRIMARY KEY);
		INSERT INTO processed_events SELECT 'order ' || id FROM owed; INSERT INTO effects (id) TABLE owed`)
	consumer, err := o.JS.CreateConsumer(o.T.Context(), "OUTBOX", jetstream.ConsumerConfig{Durable: "shipping"})
	o.Must(err)
	for range o.Count() {
		m, err := consumer.Next()
		o.Must(err)
		o.Must(m.DoubleAck(o.T.Context()))
	}
}

// migrate takes the steps of from-a-consumer.md up to the start of the new service.
func (o *operator) migrate() {
	o.T.Helper()
	steps := o.steps("from-a-consumer.md", "Migrate")
	o.paste(o.block(steps, "name=shipping"), o.block(steps, "floor=$("), o.block(steps, "start=$("),
		o.block(steps, "RENAME TO"), o.block(steps, "INSERT INTO inbox_consumers"), o.command(steps, "nats consumer rm"))
	o.grant()
	// As with a long history, the old events are not among the last thousand, whose ids the steps have recorded.
	o.Exec(`DELETE FROM processed_events`)
}

// migrated leaves a stopped service with twelve events before its start, and five that wait for it.
func (o *operator) migrated() {
	o.T.Helper()
	o.owe(placed, 12)
	o.runOwnConsumer()
	o.owe(placed, 5)
	o.migrate()
}

func (o *operator) migrationOfOneSubject() {
	o.migrated()
	o.afterTheMigration("SUBJECTS=" + placed)
}

// The old consumer has committed an effect without acking its message, so only the copied id protects that event.
func (o *operator) migrationWithEqualIDs() {
	o.owe(placed, 3)
	o.runOwnConsumer()
	unacked := o.owe(placed, 3)[0]
	o.Exec(`INSERT INTO effects (id) VALUES ($1)`, unacked)
	o.Exec(`TRUNCATE processed_events; INSERT INTO processed_events SELECT id FROM effects`)
	o.migrate()
	steps := o.steps("from-a-consumer.md", "Migrate")
	o.paste(o.block(steps, "name=shipping"), o.block(steps, "FROM processed_events_old"))
	o.add("SUBJECTS=" + placed)
	o.expectOwed()
}

// With a start time and several subjects, NATS can skip the waiting messages of one of them.
func (o *operator) migrationOfTwoSubjects() {
	o.owe(cancelled, 6)
	o.owe(placed, 6)
	o.runOwnConsumer()
	o.owe(placed, 3)
	o.owe(cancelled, 2)
	o.migrate()
	o.afterTheMigration(withBothHandlers)
}

func (o *operator) afterTheMigration(subjects string) {
	o.awaitLog(o.add(subjects), "the service's recorded start is")
	o.expectOwed()
	if deliveries := o.awaitIdle().Delivered.Consumer; deliveries >= 12 {
		o.T.Fatalf("the service has read through the old messages, with %d deliveries", deliveries)
	}
	o.expectAlerts("")

	o.runNATS("consumer rm OUTBOX shipping")
	recent := o.owe(placed, 3)
	o.expectOwed()
	o.handleAgain(recent, subjects)
	o.replay(subjects)
}

// The repair's messages wait for the old consumer, and their events were committed long before the start.
func (o *operator) migrationWithAWaitingRepair() {
	o.owe(placed, 6)
	o.runOwnConsumer()
	o.WaitRecorded()
	o.Stop()
	o.owe(placed, 4)
	o.Exec(`SELECT pg_drop_replication_slot($1)`, o.Slot)
	o.MustDo("repair", "--yes")
	o.Run()
	o.migrate()
	o.add(withBothHandlers)
	o.expectOwed()
}

// The repair stores the old consumer's events again, with times after the start.
func (o *operator) lostStreamAfterAMigration() {
	o.migrated()
	o.add(withBothHandlers)
	o.expectOwed()
	o.stopAll()
	o.owe(cancelled, 4)
	o.WaitRecorded()
	o.Stop()
	config := o.Stream().CachedInfo().Config
	o.Must(o.JS.DeleteStream(o.T.Context(), "OUTBOX"))

	_, err := o.JS.CreateStream(o.T.Context(), config)
	o.Must(err)
	o.paste(o.command(o.steps("maintenance.md", "Recreate a lost stream"), "relay repair") + " --yes")
	o.Run()
	o.add(withBothHandlers)
	o.owe(placed, 2)
	o.expectOwed()
}

// startFromNow returns a start time between the earlier and the later events.
func (o *operator) startFromNow() string {
	start := time.Now().Truncate(time.Second).Add(time.Second)
	o.Await(`clock_timestamp() > $1`, start)
	return fmt.Sprint("START=", start.Unix())
}

func (o *operator) skippedBacklog() {
	o.migrated()
	o.add(withBothHandlers)
	o.expectOwed()
	o.stopAll()
	o.leaveRowsBehind(func() { o.emit(placed, 7) }, withBothHandlers)
	o.emit(placed, 7)

	steps := o.steps("operating-consumers.md", "Skipping a backlog")
	o.paste(o.command(steps, "nats consumer rm"))
	o.Exec(o.block(steps, "DELETE"))
	o.Exec(o.block(steps, "DELETE FROM inbox_held"))
	start := o.startFromNow()
	o.owe(placed, 2)
	o.owe(cancelled, 2)
	o.add(withBothHandlers, start)
	o.expectOwed()
}

// The later of the two applies.
func (o *operator) startTimeBesideAStart() {
	o.migrated()
	o.add("START=1")
	o.expectOwed()
	o.stopAll()
	o.emit(placed, 7)
	o.runNATS("consumer rm OUTBOX shipping")
	o.add(o.startFromNow())
	o.owe(placed, 2)
	o.expectOwed()
}

// A start does not move a consumer that exists, and pruned_before does not move the start.
func (o *operator) startOfARunningService() {
	o.add()
	o.stopAll()
	o.owe(placed, 3)
	const record = `INSERT INTO inbox_consumers VALUES ('OUTBOX', $1, 'shipping', $2::text::jsonb)`
	o.Exec(record, inboxrow.StartKey("shipping"), inboxrow.Start{At: time.Now().UTC()}.String())
	o.add()
	o.expectOwed()

	o.stopAll()
	o.owe(placed, 4)
	o.Exec(o.block(o.steps("any-language.md", "Add a subject"), "inbox_horizons"))
	o.runNATS("consumer rm OUTBOX shipping")
	o.add()
	o.expectOwed()
}

func (o *operator) roleWithThreeTables() {
	o.Exec(`REVOKE ALL ON ` + inboxrow.Tables + ` FROM ` + o.role + `;
		GRANT SELECT, INSERT, UPDATE, DELETE ON processed_events, inbox_dead, inbox_horizons TO ` + o.role)
	o.owe(placed, 3)
	replica := o.add()
	o.expectOwed()
	harness.Says(o.T, "the service", replica.Tail(), "cannot read the service's start", "cannot record the service's subjects")
}

func (o *operator) policyRefusesTheRecord() {
	o.Exec(`ALTER TABLE inbox_consumers ENABLE ROW LEVEL SECURITY`)
	o.owe(placed, 3)
	replica := o.add()
	o.expectOwed()
	if strings.Count(replica.Tail(), "cannot record the service's subjects") != 1 {
		o.T.Error("the service does not warn once")
	}
}
