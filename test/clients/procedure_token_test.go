package clients

import (
	"fmt"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// The statements of these steps work on the tables that both packages share, so the long run takes only one package.
func TestMovesToTheToken(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	t.Run("Python", func(t *testing.T) {
		t.Parallel()
		runMoves(t, python(t, "testdata/service.py"))
	})
	t.Run("TypeScript", func(t *testing.T) {
		t.Parallel()
		sandbox.Full(t)
		runMoves(t, typescript(t, "testdata/service.mts"))
	})
}

func runMoves(t *testing.T, service program) {
	for name, play := range map[string]func(*operator){
		"back to a name for each partition": (*operator).backToANameForEachPartition,
		"dead letter from before":           (*operator).deadLetterFromBeforeThePartitions,
		"beside a former replica":           (*operator).tokenBesideAFormerReplica,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(newOperator(t, service))
		})
	}
	onSite(t, "fingerprints", service, copiedIDsKeepTheirFingerprints)
}

// The changelog's two statements, by some of their words.
const (
	toOneName    = "^shipping-"
	toOwnNames   = "SELECT durable, event_id"
	upgradeSteps = "../CHANGELOG.md"
)

func (s *site) copyIDs(statement string) {
	s.T.Helper()
	s.Exec(reference.BlockWith(s.T, reference.ManualPage(s.T, upgradeSteps), statement))
}

// givePartitions restarts relay with partitions in its subject.
func (o *operator) givePartitions(partitions int) {
	o.T.Helper()
	o.Stop()
	o.partitions = partitions
	o.Run(o.subjectFlag())
}

// addWithoutToken starts a replica whose subject stays as it is written.
func (o *operator) addWithoutToken(name, subject string) *sandbox.Process {
	o.T.Helper()
	partitions := o.partitions
	o.partitions = 0
	replica := o.add("CONSUMER="+name, "SUBJECTS="+subject)
	o.partitions = partitions
	return replica
}

// Without the statement, verify counts the events that the one name has handled as lost.
func (o *operator) backToANameForEachPartition() {
	o.givePartitions(2)
	o.add()
	o.owe(placed, 9)
	o.awaitIdle()
	o.stopAll()

	o.copyIDs(toOwnNames)
	for i, durable := range o.durables() {
		o.addWithoutToken(durable, fmt.Sprintf("outbox.%d.order.placed", i))
	}
	o.owe(placed, 3)
	o.expectOwedInOrder()
}

// Only a fingerprint tells an id that has begun again from a duplicate, which would be skipped in silence.
func copiedIDsKeepTheirFingerprints(s *site) {
	s.partitions = 1
	withToken := func() *sandbox.Process { return s.replica() }
	withOwnName := func() *sandbox.Process {
		return s.service.start(s.T, "CONSUMER=shipping-0", "SUBJECTS=outbox.0.order.placed",
			"DATABASE_URL="+s.Database, "NATS_URL=nats://shipping:secret@"+s.NATSProxy.Addr())
	}
	handleAll := func(replica *sandbox.Process) {
		s.awaitLog(replica, "is ready")
		s.awaitIdle()
		s.terminate(replica)
	}
	s.publishMsg(committedAt(1, "1", "first"))
	handleAll(withOwnName())

	s.copyIDs(toOneName)
	s.publishMsg(committedAt(1, "2", "first"))
	s.publishMsg(committedAt(2, "1", "after a reset"))
	handleAll(withToken())

	s.copyIDs(toOwnNames)
	s.publishMsg(committedAt(2, "2", "after a reset"))
	handleAll(withOwnName())

	s.expectEffects("1", "2")
	s.expectRows(`SELECT consumer || ' ' || split_part(event_id, ' ', 1) FROM inbox_dead ORDER BY stream_sequence`,
		"shipping 1", "shipping-0 2")
}

func (o *operator) deadLetterFromBeforeThePartitions() {
	o.add()
	o.Exec(`INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('order.placed', 'order-0', '"is permanent"');
		INSERT INTO owed SELECT id FROM outbox`)
	o.Await(`EXISTS (SELECT FROM inbox_dead)`)
	o.awaitIdle()
	o.stopAll()

	o.givePartitions(2)
	o.Must(o.JS.DeleteConsumer(o.T.Context(), "OUTBOX", "shipping"))
	o.add(cured)
	o.owe(placed, 3)
	o.retryAll()
	harness.Says(o.T, "the dead letter", o.Text(`SELECT reason FROM inbox_dead`), "no handler")

	statement := o.block(o.steps("scaling.md", "Changing the subject"), "UPDATE inbox_dead")
	o.Exec(statement)
	o.Exec(statement) // a repetition must change nothing
	o.retryAll()
	o.expectOwed()
}

// relay already has partitions. The former replica keeps handling new events while the new consumers read the stream.
func (o *operator) tokenBesideAFormerReplica() {
	o.givePartitions(2)
	former := o.addWithoutToken("shipping", "outbox.*.order.placed")
	stopWriting := o.keepWriting()
	o.awaitFurtherEffects()
	o.add()
	o.awaitFurtherEffects()
	stopWriting()
	o.WaitConfirmed()
	o.awaitIdle()

	o.terminate(former)
	o.running = o.running[1:]
	o.Must(o.JS.DeleteConsumer(o.T.Context(), "OUTBOX", "shipping"))
	o.owe(placed, 3)
	o.expectOwedInOrder()
}
