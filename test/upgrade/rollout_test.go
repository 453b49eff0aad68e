package upgrade

import (
	"fmt"
	"os"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/releases"
)

const (
	rolloutPartitions = 4
	rolloutAggregates = 16 // some in each partition
)

// rollout is a service whose replicas are of two versions.
type rollout struct {
	*harness.World
	t      *testing.T
	rounds int // an event for each aggregate
}

// A replica of a release and a present one work side by side, in a rollout and in a rollback. Every partition is served after
// each step, a queue that one version has held is released by the other, and each aggregate keeps its order.
func TestRollout(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	oldTables, err := os.ReadFile("../../inbox/testdata/tables-0.4.0.sql")
	if err != nil {
		t.Fatal(err)
	}
	for _, release := range releases.All() {
		if !release.Since("0.4.0") { // the first with Config.Hold
			continue
		}
		t.Run(release.Version, func(t *testing.T) {
			if release.Is("0.4.0") {
				rollOut(t, release, string(oldTables))
				return
			}
			if !release.IsRecent() {
				sandbox.Full(t)
			}
			rollOut(t, release, inbox.DDL())
		})
	}
}

func rollOut(t *testing.T, release releases.Release, oldTables string) {
	t.Helper()
	t.Parallel()
	programs := buildBoth(t, release, "replica")
	r := &rollout{t: t, World: harness.New(t, harness.Config{ProductionTimeouts: true, NoSlot: true, DDL: []string{
		oldTables, `CREATE TABLE effects (n bigserial, aggregate_id text, sequence bigint, replica text); CREATE TABLE refused (event_id text)`,
	}})}

	stop := r.start(programs["old"], "old 1")
	r.awaitWork("old 1")
	r.Exec(inbox.DDL())
	for _, step := range [][3]string{{"old 1", "new", "new 1"}, {"new 1", "old", "old 2"}} {
		before, next := step[0], step[2]
		refused := fmt.Sprint("0-", r.rounds+1)
		r.Exec(`INSERT INTO refused VALUES ($1)`, refused)
		r.publish()
		r.await(`EXISTS (SELECT FROM inbox_dead WHERE event_id = $1 AND reason LIKE 'refused%')`, refused)
		stopNext := r.start(programs[step[1]], next)
		r.awaitWork(before, next)
		r.publish() // in flight during the handover
		stop()
		stop = stopNext
		r.awaitWork(next)
		r.await(`EXISTS (SELECT FROM inbox_held)`)
		r.Exec(`DELETE FROM refused`)
		if err := inbox.AskRetry(t.Context(), r.Conn, "service", refused); err != nil {
			t.Fatal(err)
		}
		r.await(`SELECT count(*) >= $1 FROM effects`, r.rounds*rolloutAggregates)
	}
	stop()
	var effects, misplaced int
	err := r.Conn.QueryRow(t.Context(), `SELECT count(*), count(*) FILTER (WHERE sequence <> due)
		FROM (SELECT sequence, row_number() OVER (PARTITION BY aggregate_id ORDER BY n) due FROM effects) e`).Scan(&effects, &misplaced)
	if want := r.rounds * rolloutAggregates; err != nil || effects != want || misplaced > 0 {
		t.Errorf("%d effects of %d events, %d out of order: %v", effects, want, misplaced, err)
	}
}

// buildBoth compiles a service against a release and against the working tree, as "old" and "new".
func buildBoth(t *testing.T, release releases.Release, service string) (programs map[string]string) {
	t.Helper()
	return map[string]string{
		"old": release.Unpack(t).BuildService(t, service),
		"new": releases.WorkingTree.BuildService(t, service),
	}
}

// A service without history is upgraded from 0.8.0 and rolled back. The earlier release leaves the recorded start as
// it is, and works with the JetStream consumers that were created from it.
func TestRolloutKeepsTheStart(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	programs := buildBoth(t, releases.Named("0.8.0"), "mail")
	r := mailWithHistory(t)
	stop := r.start(programs["old"], "old 0")
	r.await(`SELECT count(*) = $1 FROM inbox_consumers`, rolloutPartitions)
	r.awaitWork("old 0")
	for i := 1; i <= 2; i++ {
		before, upgraded, rolledBack := fmt.Sprint("old ", i-1), fmt.Sprint("new ", i), fmt.Sprint("old ", i)
		stopNew := r.start(programs["new"], upgraded)
		r.awaitWork(before, upgraded)
		r.await(`SELECT count(*) >= $1 FROM effects`, (r.rounds-1)*rolloutAggregates)
		stop()
		stopNew()
		r.publish() // a backlog
		r.deleteMailConsumers()
		stopNew = r.start(programs["new"], upgraded)
		r.await(`SELECT count(*) >= $1 FROM effects`, (r.rounds-1)*rolloutAggregates)
		stop = r.start(programs["old"], rolledBack)
		r.awaitWork(upgraded, rolledBack)
		stopNew()
	}
	r.await(`SELECT count(*) >= $1 FROM effects`, (r.rounds-1)*rolloutAggregates)
	stop()
	r.await(onceWithoutHistory)
}

// Release 0.9.0 is the first to record a service's start. The present version recreates the JetStream consumers from
// that record, so it handles the backlog and not the history. A replica of 0.9.0 then works beside it.
func TestRolloutInheritsTheStart(t *testing.T) {
	sandbox.Long(t)
	t.Parallel()
	programs := buildBoth(t, releases.Named("0.9.0"), "mail")
	r := mailWithHistory(t)
	stopOld := r.start(programs["old"], "old 1")
	r.await(`EXISTS (SELECT FROM inbox_consumers WHERE durable = 'mail start')`)
	r.awaitWork("old 1")
	r.await(`SELECT count(*) >= $1 FROM effects`, (r.rounds-1)*rolloutAggregates)
	stopOld()
	r.publish() // a backlog
	r.deleteMailConsumers()

	stopNew := r.start(programs["new"], "new")
	r.await(`SELECT count(*) >= $1 FROM effects`, (r.rounds-1)*rolloutAggregates)
	stopOld = r.start(programs["old"], "old 2")
	r.awaitWork("new", "old 2")
	r.await(`SELECT count(*) >= $1 FROM effects`, (r.rounds-1)*rolloutAggregates)
	stopNew()
	stopOld()
	r.await(onceWithoutHistory)
}

// onceWithoutHistory holds if no event has had two effects, and the first round has had none.
const onceWithoutHistory = `SELECT count(*) = count(DISTINCT (aggregate_id, sequence)) AND min(sequence) = 2 FROM effects`

// mailWithHistory returns the world of testdata/mail, with one round of events from before the service's start.
func mailWithHistory(t *testing.T) *rollout {
	t.Helper()
	r := &rollout{t: t, World: harness.New(t, harness.Config{ProductionTimeouts: true, NoSlot: true, DDL: []string{
		inbox.DDL(), `CREATE TABLE effects (aggregate_id text, sequence bigint, replica text)`,
	}})}
	r.publish()
	return r
}

func (r *rollout) deleteMailConsumers() {
	r.t.Helper()
	for partition := range rolloutPartitions {
		if err := r.JS.DeleteConsumer(r.t.Context(), r.StreamName, fmt.Sprint("mail-", partition)); err != nil {
			r.t.Fatal(err)
		}
	}
}

func (r *rollout) start(program, label string) (stop func()) {
	args := append(serviceArgs(r.World), r.Subject(fmt.Sprintf("{partition:%d}.{topic}", rolloutPartitions)), label)
	return startService(r.t, program, args...)
}

func (r *rollout) publish() {
	r.rounds++
	for i := range rolloutAggregates {
		aggregate, sequence := fmt.Sprint(i), fmt.Sprint(r.rounds)
		_, err := r.JS.PublishMsg(r.t.Context(), &nats.Msg{
			Subject: r.Subject(fmt.Sprint(outbox.PartitionOf(aggregate, rolloutPartitions), ".order")),
			Header:  nats.Header{outbox.HeaderMsgID: {aggregate + "-" + sequence}, outbox.HeaderAggregateID: {aggregate}, outbox.HeaderSequence: {sequence}},
		})
		if err != nil {
			r.t.Fatal(err)
		}
	}
}

// awaitWork publishes rounds until exactly these replicas have shared one. Aggregate 0 may be held.
func (r *rollout) awaitWork(replicas ...string) {
	r.t.Helper()
	const round = ` FROM effects WHERE sequence = $1 AND aggregate_id <> '0'`
	sandbox.WaitFor(r.t, harness.Limit, fmt.Sprint("the partitions are with ", replicas), func() (shared bool, err error) {
		r.publish()
		r.await(`SELECT count(*) >= $2`+round, r.rounds, rolloutAggregates-1)
		err = r.Conn.QueryRow(r.t.Context(), `SELECT array_agg(replica) @> $2 AND array_agg(replica) <@ $2`+round, r.rounds, replicas).Scan(&shared)
		return shared, err
	})
}

func (r *rollout) await(condition string, args ...any) {
	r.t.Helper()
	sandbox.WaitFor(r.t, harness.Limit, condition, func() (holds bool, err error) {
		err = r.Conn.QueryRow(r.t.Context(), `SELECT (`+condition+`)`, args...).Scan(&holds)
		return holds, err
	})
}
