package clients

import (
	"regexp"
	"strings"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/test/harness"
)

// handleAgain removes the effects of some events, and brings them back. An editor on Windows has saved their list.
func (o *operator) handleAgain(ids []string, env ...string) {
	o.T.Helper()
	steps := o.steps("operating-consumers.md", "Handle a few events again")
	o.paste(o.command(steps, "relay verify"))
	o.stopAll()
	o.writeFile("again.ids", "\ufeff"+strings.Join(ids, " \r\n\t")+"\r\n\r\nmistyped\r\n")
	o.Exec(`DELETE FROM effects WHERE id = ANY ($1)`, ids)
	harness.Says(o.T, "psql", o.paste(o.block(steps, "again.ids")), " mistyped\n(1 row)")
	o.redeliver(steps)
	o.add(env...)
	o.expectOwed()
}

// replay rebuilds the effects from all events of the stream.
func (o *operator) replay(env ...string) {
	o.T.Helper()
	steps := o.steps("operating-consumers.md", "Replaying events")
	o.stopAll()
	o.paste(o.command(steps, "nats consumer rm"))
	o.Exec(strings.ReplaceAll(o.block(steps, "TRUNCATE"), "shipments", "effects"))
	o.Exec(o.block(steps, "shipping start"))
	o.Exec(`TRUNCATE owed; INSERT INTO owed SELECT id FROM outbox`)
	o.add(env...)
	o.expectOwed()
}

// The restored history lacks the subject, whose lost effects must not pass for filtered events.
func (o *operator) restoreToBeforeASubject() {
	o.beforeTheHandler()
	o.owe(placed, 1)
	o.Await(`(`+latestFilter+` #>> '{last,sequence}')::bigint = $1`, o.LastSequence())
	o.awaitIdle()
	tables := []string{"effects", "processed_events", "inbox_consumers"}
	for _, table := range tables {
		o.Exec(`CREATE TABLE backup_` + table + ` AS TABLE ` + table)
	}
	o.widen(o.deployTheHandler().Tail())
	o.owe(cancelled, 4)
	o.owe(placed, 2)
	o.awaitIdle()

	o.stopAll()
	for _, table := range tables {
		o.Exec(`TRUNCATE ` + table + `; INSERT INTO ` + table + ` TABLE backup_` + table)
	}
	o.add(withBothHandlers)
	o.owe(placed, 1)
	o.awaitIdle()
	o.redeliver(o.steps("maintenance.md", "Restore a backup"))
	o.expectOwed()
}

// The backup's rows in inbox_held are older than every lost event, and must take effect before them.
func (o *operator) restoreWithWaitingRows() {
	o.leaveRowsBehind(func() { o.owe(placed, 6) })
	o.Exec(`CREATE TABLE backup AS TABLE inbox_held`)
	o.add()
	o.owe(placed, 9)
	o.expectOwed()
	o.stopAll()
	o.Exec(`TRUNCATE effects, processed_events; INSERT INTO inbox_held OVERRIDING SYSTEM VALUE TABLE backup`)

	steps := o.steps("reference/effects.md", "Redelivering lost effects")
	harness.Says(o.T, "the steps", steps, "scaling.md#switch-it-off")
	o.Exec(o.block(o.steps("scaling.md", "Switch it off"), "INSERT INTO inbox_dead"))
	o.redeliver(steps)
	o.add("CONCURRENCY=4")
	o.expectOwedInOrder()
}

// No attempt at the event is counted, so only the runbook's statement lets the later events pass.
func (o *operator) eventThatEndsTheProcess() {
	var id string
	o.leaveRowsBehind(func() {
		o.Exec(`INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('order.placed', 'order-0', '"dies"')`)
		id = o.Text(`SELECT id FROM outbox`)
		o.WaitCount(1)
		o.owe(placed, 6)
	})
	o.exitCode(o.replica("CONCURRENCY=4", "ATTEMPTS=1"))

	statement := o.block(o.steps("runbook.md", "Held events"), "INSERT INTO inbox_dead")
	o.Exec(strings.Replace(statement, "'ID'", "'"+id+"'", 1))
	o.add("CONCURRENCY=4")
	o.Await(`NOT EXISTS (SELECT FROM inbox_held)`)
	o.expectDead(id)
	o.restart(cured)
	o.Exec(`INSERT INTO owed VALUES ($1)`, id)
	o.retryAll()
	o.expectOwed()
}

// The restored rows have the ids and the start, so even a recreated consumer doubles nothing.
func (o *operator) droppedTables() {
	o.migrated()
	o.add()
	o.expectOwed()
	o.stopAll()
	o.Exec(`CREATE SCHEMA backup`)
	for table := range strings.SplitSeq(inboxrow.Tables, ",") {
		o.Exec(`ALTER TABLE ` + table + ` SET SCHEMA backup`)
	}
	o.Exec(inbox.DDL())
	o.grant()
	o.add()
	o.owe(placed, 2)
	o.awaitIdle()
	o.expectAlerts("", "InboxEffectsLost")

	o.stopAll()
	o.paste(`BACKUP_DATABASE_URL="$DATABASE_URL&options=-csearch_path%3Dbackup"`,
		o.block(o.steps("runbook.md", "The inbox's tables were dropped"), "BACKUP_DATABASE_URL"))
	o.add()
	o.expectOwed()
	o.expectAlerts("")
	o.runNATS("consumer rm OUTBOX shipping")
	o.expectOwed()
}

// The old service has a start time, and the operator repeats the copy while the new one is behind.
func (o *operator) split() {
	o.emit(cancelled, 3)
	start := o.startFromNow()
	o.add(withBothHandlers, start)
	o.owe(cancelled, 3)
	o.owe(placed, 3)
	o.awaitIdle()

	steps := o.steps("operating-consumers.md", "Moving a handler to a new service")
	o.paste(o.block(steps, "relay verify"))
	o.stopAll()
	o.owe(cancelled, 2)
	printed := o.paste(o.block(steps, "AS dead"), o.block(steps, "AS missing"),
		o.block(steps, "AS has_a_start"), o.block(steps, "AS sees_its_ids"))
	if !regexp.MustCompile(`(?s)0 \| +0 \| +0\n.*[1-9] \| +0\n.*\(0 rows\).* refunds\n`).MatchString(printed) {
		o.T.Fatalf("the steps do not let the operator go on:\n%s", printed)
	}
	refunds := []string{"CONSUMER=refunds", "SUBJECTS=" + cancelled, "NATS_URL=" + o.NC.Opts.Servers[0], start}
	const caughtUp = `NOT EXISTS (TABLE owed EXCEPT SELECT event_id FROM processed_events WHERE consumer = 'refunds')`
	o.add(refunds...)
	o.Await(caughtUp)

	// The rule stands for the next version of shipping, whose handler does nothing for a cancellation.
	o.Exec(`CREATE RULE moved AS ON INSERT TO effects WHERE new.seen LIKE '` + cancelled + `%' DO INSTEAD NOTHING`)
	o.restart(withBothHandlers, start)
	o.owe(cancelled, 4)
	o.awaitIdle()
	o.Exec(`DROP RULE moved ON effects`)
	o.paste(o.block(steps, "AS missing"))
	o.add(refunds...)
	o.Await(caughtUp)
	o.expectOwed()
}

// The runbook's phrases are those of the log, and fewer attempts free the events behind a failing one.
func (o *operator) wayOutOfAFailingEvent() {
	const failed, dead = "an event failed, trying again", "an event is a dead letter"
	harness.Says(o.T, "the runbook", o.steps("runbook.md", "Consumer stuck"), failed, dead)
	o.publish("fails", "later")
	o.awaitLog(o.add(), failed)
	o.awaitLog(o.restart("ATTEMPTS=3"), dead)
	o.expectEffects("later")
	o.expectDead("fails")
}
