package clients

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/reference"
)

// mostPartitions is the highest number that a case uses, and for which the service has NATS permissions.
const mostPartitions = 8

func TestPartitionProceduresInGo(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, play := range map[string]func(*operator){
		"wrong number":       (*operator).wrongNumberOfPartitions,
		"changed partitions": (*operator).changedPartitions,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			play(newOperator(t, program{script: goScript}))
		})
	}
}

// subjectFlag returns relay's flag for the site's partitions.
func (s *site) subjectFlag() string { return "--subject=" + s.template("outbox.{topic}") }

// keepWriting commits numbered events that must take effect, until the returned function is called.
func (o *operator) keepWriting() (stop func()) {
	writer := sandbox.Connect(o.T, o.Database)
	number := 0
	stop = fixture.Repeat(50*time.Millisecond, func() {
		number++
		_, err := writer.Exec(o.T.Context(), `WITH new AS (INSERT INTO outbox (topic, aggregate_id, payload)
			VALUES ('order.placed', 'customer-' || $1::int % 13, to_jsonb($1::int)) RETURNING id) INSERT INTO owed TABLE new`, number)
		if err != nil && o.T.Context().Err() == nil {
			o.T.Error(err)
		}
	})
	o.T.Cleanup(stop)
	return stop
}

// awaitFurtherEffects waits until the service has handled some more events.
func (o *operator) awaitFurtherEffects() {
	o.T.Helper()
	o.Await(`(SELECT count(*) FROM effects) >= $1::text::int + 30`, o.Text(`SELECT count(*) FROM effects`))
}

// changeSubject takes the steps of "Changing the subject", with a rollout of two replicas.
func (o *operator) changeSubject(partitions int) {
	o.T.Helper()
	o.Stop()
	o.awaitIdle()
	report := harness.Answer(o.World, "verify", "--json", "--inbox-url", o.Database, o.subjectFlag())
	harness.Says(o.T, "verify", report, `"waiting": 0`)
	former := o.durables()
	o.partitions = partitions
	for range 2 {
		o.add(withBothHandlers)
		o.terminate(o.running[0])
		o.running = o.running[1:]
	}
	for _, durable := range former {
		if !slices.Contains(o.durables(), durable) {
			o.Must(o.JS.DeleteConsumer(o.T.Context(), "OUTBOX", durable))
		}
	}
	o.Relay = o.Start(o.subjectFlag())
	o.awaitFurtherEffects()
}

// The service gets partitions, and then more of them. A repair then resends all events, under the newest subjects.
func (o *operator) changedPartitions() {
	o.add(withBothHandlers)
	o.add(withBothHandlers)
	stopWriting := o.keepWriting()
	o.awaitFurtherEffects()
	o.changeSubject(mostPartitions / 2)
	o.changeSubject(mostPartitions)
	stopWriting()
	o.WaitConfirmed()
	o.expectOwedInOrder()
	if status := harness.Answer(o.World, "status", o.subjectFlag()); strings.Contains(status, "partitions") {
		o.T.Errorf("status reports the former number:\n%s", status)
	}

	o.WaitRecorded()
	o.Stop()
	isGo := o.service.script == goScript // whose Serve ends when its consumer is deleted
	if isGo {
		o.stopAll()
	}
	config := o.Stream().CachedInfo().Config
	o.Must(o.JS.DeleteStream(o.T.Context(), "OUTBOX"))
	_, err := o.JS.CreateStream(o.T.Context(), config)
	o.Must(err)
	o.MustDo("repair", "--yes", o.subjectFlag())
	o.Run(o.subjectFlag())
	if isGo {
		o.add(withBothHandlers)
	}
	o.expectRows(`SELECT count(*)::text FROM owed`, fmt.Sprint(o.Count()))
	o.expectOwedInOrder()
}

// expectMisfit demands that status, verify and the leader report a service with a wrong number of partitions.
func (o *operator) expectMisfit(subjectFlag, text string) {
	o.T.Helper()
	harness.Says(o.T, "status", harness.Answer(o.World, "status", subjectFlag), text)
	code, report, _ := o.Do("verify", "--inbox-url", o.Database, subjectFlag)
	if code != 3 {
		o.T.Errorf("verify exits with %d", code)
	}
	harness.Says(o.T, "verify", strings.Join(strings.Fields(report), " "), text)
	o.Stop()
	o.Run(subjectFlag, "--listen=127.0.0.1:0")
	ask := harness.Asks(o.T, o.Relay.Log)
	sandbox.WaitFor(o.T, harness.Limit, "the leader warns", func() (bool, error) {
		ask("/metrics") // without a scrape, the leader looks at the consumers only once a minute
		return strings.Contains(o.Relay.Log(), text), nil
	})
}

// A service with two handlers has too few partitions: at first alone, and then beside a replica with the right number.
func (o *operator) wrongNumberOfPartitions() {
	const misfit = "is for 2 partitions"
	o.Stop()
	o.partitions = 4
	subjectFlag := o.subjectFlag()
	o.Run(subjectFlag)
	o.partitions = 2
	wrong := o.add(withBothHandlers)
	o.owe(placed, 6)
	o.awaitIdle()
	o.expectMisfit(subjectFlag, misfit)

	o.partitions = 4
	right := o.add(withBothHandlers)
	o.awaitWarningOfTheNumber(wrong)
	o.terminate(wrong)
	o.running = o.running[1:]
	o.expectOwed()

	o.partitions = 2
	o.add(withBothHandlers)
	o.expectMisfit(subjectFlag, misfit)
	o.awaitWarningOfTheNumber(right)
}

// awaitWarningOfTheNumber waits until a replica logs that a later one has another number of partitions.
func (o *operator) awaitWarningOfTheNumber(replica *sandbox.Process) {
	o.T.Helper()
	if o.service.script == goScript {
		o.awaitLog(replica, "a replica has another number of partitions")
		return
	}
	o.awaitLog(replica, "is not marked for this replica's")
}

// Each partition has had a call of serve with a name of its own. The changelog's statement joins their records.
func (o *operator) nameForEachPartition() {
	const partitions = 2
	o.Stop()
	o.partitions = partitions
	o.Run(o.subjectFlag())
	o.partitions = 0
	for i := range partitions {
		o.add(fmt.Sprint("CONSUMER=shipping-", i), fmt.Sprintf("SUBJECTS=outbox.%d.order.placed", i))
	}
	o.partitions = partitions
	o.owe(placed, 9)
	o.awaitIdle()
	o.stopAll()

	o.Exec(reference.BlockWith(o.T, reference.ManualPage(o.T, "../CHANGELOG.md"), "^shipping-"))
	o.add()
	o.owe(placed, 3)
	o.expectOwedInOrder()
	o.stopAll()
	for _, durable := range o.durables() {
		o.Must(o.JS.DeleteConsumer(o.T.Context(), "OUTBOX", durable))
	}
	o.add()
	o.expectOwedInOrder()
}
