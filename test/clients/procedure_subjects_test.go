package clients

import (
	"strings"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

const (
	latestFilter = `(SELECT history #> '{filters,-1}' FROM inbox_consumers WHERE durable = 'shipping')`
	lackIsNoted  = `coalesce(` + latestFilter + ` -> 'lacking' ? '` + cancelled + `', false)`
)

func (o *operator) subjectSteps() string {
	return o.steps("changing-subjects.md", "Python and TypeScript")
}

// beforeTheHandler runs the old version, which skips cancellations before and after its last event.
func (o *operator) beforeTheHandler() (handled []string) {
	o.T.Helper()
	o.add()
	o.emit(cancelled, 4)
	handled = o.owe(placed, 3)
	o.emit(cancelled, 3)
	o.awaitIdle()
	return handled
}

func (o *operator) deployTheHandler() *sandbox.Process {
	o.T.Helper()
	replica := o.restart(withBothHandlers)
	o.Await(lackIsNoted)
	return replica
}

// widen pastes the command of a log or a page, and waits until a replica has recorded the filter.
func (o *operator) widen(text string) {
	o.T.Helper()
	o.paste(o.command(text, "nats consumer edit"))
	o.Await(latestFilter+` -> 'subjects' ? $1`, cancelled)
}

// letPass moves the times of the lacking subject back.
func (o *operator) letPass(d time.Duration) {
	o.Exec(`UPDATE inbox_consumers SET history = jsonb_set(history, $1,
		(SELECT jsonb_object_agg(key, value::timestamptz - $2::interval) FROM jsonb_each_text(history #> $1)))`,
		[]string{"filters", "-1", "lacking", cancelled}, d)
}

func (o *operator) forgottenEdit() {
	earlier := o.beforeTheHandler()
	o.deployTheHandler()
	o.owe(cancelled, 5)
	o.owe(placed, 1)
	o.awaitIdle()
	o.letPass(3 * time.Minute)
	o.Await(`(`+latestFilter+` -> 'lacking' -> $1::text ->> 'confirmed')::timestamptz > now() - interval '2 min'`, cancelled)
	o.expectAlerts("", "InboxFilterNarrowed")

	o.restart() // an old replica must not take the subject out of the record
	o.owe(cancelled, 2)
	o.owe(placed, 1)
	o.awaitIdle()
	log := o.deployTheHandler().Tail()
	harness.Says(o.T, "the service", log, "changing-subjects.md#python-and-typescript")
	o.owe(cancelled, 2)
	o.widen(log)
	o.owe(placed, 1)
	o.awaitIdle()
	o.expectAlerts("", "InboxEffectsLost")
	if strings.Contains(o.redeliver(o.subjectSteps()), "--dry-run") {
		o.T.Error("verify does not know the earlier filter")
	}
	o.expectOwed()
	o.expectAlerts("")

	o.handleAgain(earlier, withBothHandlers)
	o.replay(withBothHandlers)
}

func (o *operator) timelyEditAndMovedStream() {
	o.beforeTheHandler()
	o.deployTheHandler()
	o.expectAlerts("")
	o.widen(o.subjectSteps())
	o.owe(cancelled, 3)
	o.expectOwed()
	o.expectAlerts("")

	o.stopAll()
	o.owe(cancelled, 2)
	o.Stop()
	backup := harness.BackUpStream(o.T, o.NC, "OUTBOX")
	o.Must(o.JS.DeleteStream(o.T.Context(), "OUTBOX"))
	backup.Restore(o.T, o.NC)
	o.Run()
	o.add(withBothHandlers)
	o.expectOwed()
	o.expectAlerts("")
	o.expectNoIdleWrite()
}

// expectNoIdleWrite demands that a check neither updates nor locks the row, once that has the consumer's position.
func (o *operator) expectNoIdleWrite() {
	o.T.Helper()
	const version = `SELECT xmin::text || ' ' || xmax::text FROM inbox_consumers`
	o.Await(`(`+latestFilter+` #>> '{last,sequence}')::bigint = $1`, o.LastSequence())
	before := o.Text(version)
	o.restart(withBothHandlers)
	o.stopAll()
	if o.Text(version) != before {
		o.T.Error("an idle service writes its history")
	}
}

// The first rollout is aborted before the edit, and the second after it.
func (o *operator) abortedRollout() {
	o.beforeTheHandler()
	o.deployTheHandler()
	o.emit(cancelled, 2)
	o.stopAll()
	o.letPass(10 * time.Minute)
	o.add()
	o.owe(placed, 1)
	o.expectOwed()
	o.expectAlerts("")
	o.letPass(time.Hour)
	o.Await(`NOT ` + lackIsNoted)

	o.widen(o.deployTheHandler().Tail())
	o.restart()
	waiting := o.owe(cancelled, 2)
	o.awaitIdle()
	o.expectDead(waiting...)
	o.restart(withBothHandlers)
	o.paste(o.block(o.subjectSteps(), "relay inbox retry"))
	o.expectOwed()
	o.expectAlerts("")
}

// narrow takes the cancellations out of the filter of a running service.
func (o *operator) narrow() *sandbox.Process {
	o.T.Helper()
	replica := o.add(withBothHandlers)
	o.owe(cancelled, 3)
	o.awaitIdle()
	o.paste(o.block(o.steps("changing-subjects.md", "Remove a subject"), "nats consumer edit"))
	return replica
}

// The subject returns a day later, without the events in between.
func (o *operator) removedSubject() {
	o.narrow()
	o.emit(cancelled, 2)
	o.Await(lackIsNoted)
	o.restart()
	o.emit(cancelled, 2)
	o.owe(placed, 1)
	o.expectOwed()
	o.expectAlerts("", "InboxFilterNarrowed")

	o.letPass(24 * time.Hour)
	o.Await(`NOT ` + lackIsNoted)
	o.widen(o.deployTheHandler().Tail())
	o.owe(cancelled, 2)
	o.expectOwed()
}

// A tool narrows the filter, and events are skipped before and after the replica notices that.
func (o *operator) narrowedFilter() {
	replica := o.narrow()
	o.owe(cancelled, 2)
	o.owe(placed, 1)
	o.Await(lackIsNoted)
	o.owe(cancelled, 2)
	o.expectAlerts("", "InboxFilterNarrowed")
	o.widen(replica.Tail())
	o.owe(placed, 1)
	o.awaitIdle()
	o.redeliver(o.subjectSteps())
	o.expectOwed()
}
