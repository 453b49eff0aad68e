package careless

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/harness"
)

// round plays one plan, with a database, a stream and a relay of its own.
type round struct {
	plan
	t          *testing.T
	log        *slog.Logger // of the service and the operator
	world      *harness.World
	stream     jetstream.Stream
	writerURL  string
	inserters  map[client]inserter
	record     record
	supervisor supervisor

	// The end of the stream at the service's first start, for the policies that name a start.
	firstTime     time.Time
	firstSequence uint64
}

func play(t *testing.T, seed uint64, total *tally) {
	t.Helper()
	r := &round{plan: draw(seed), t: t, inserters: map[client]inserter{}}
	r.openLog(seed)
	r.setUp()
	defer r.stopService()
	r.write(r.history)
	r.deploy()
	for _, s := range r.steps {
		r.take(s)
	}
	r.catchUp()
	r.stopService()
	fates, faults := judge(r.service, r.record.events, r.observe(), r.verify())
	r.report(faults)
	total.add(fates)
}

// openLog keeps the log in a file, and shows it only after a failure.
func (r *round) openLog(seed uint64) {
	file, err := os.Create(filepath.Join(r.t.TempDir(), "log"))
	r.check(err)
	r.log = slog.New(slog.NewTextHandler(file, nil))
	r.t.Cleanup(func() {
		r.check(file.Close())
		if !r.t.Failed() {
			return
		}
		text, err := os.ReadFile(file.Name())
		r.check(err)
		lines := strings.SplitAfter(string(text), "\n")
		r.t.Logf("the end of the service's log:\n%s", strings.Join(lines[max(0, len(lines)-200):], ""))
		var steps []action
		for _, s := range r.steps {
			steps = append(steps, s.action)
		}
		r.t.Logf("column %s, service %+v, steps %q\nrepeat: go test ./test/careless -v -seed %d", r.column, r.service, steps, seed)
	})
}

func (r *round) setUp() {
	ddl, err := outbox.DDL(outbox.Table{Schema: "public", Name: "outbox"}, outbox.DDLOptions{PayloadType: r.column})
	r.check(err)
	r.world = harness.New(r.t, harness.Config{DDL: []string{ddl, effectsTable, inbox.DDL()}})
	r.stream = r.world.Stream()
	r.writerURL = r.createWriterRole()
	r.world.StartCommand("run", "--listen=", "--subject", r.subject("{topic}"))

	// Another service shares the database, so that verify has a consumer to judge even if ours are all deleted.
	_, err = r.stream.CreateConsumer(r.t.Context(), inbox.ConsumerConfig("neighbour"))
	r.check(err)
	r.world.Exec("INSERT INTO inbox_horizons (consumer) VALUES ('neighbour')")
}

// deploy starts the service for the first time. No event commits meanwhile, so each is clearly before or after the start.
func (r *round) deploy() {
	for _, e := range r.record.events {
		e.beforeStart = true
	}
	r.firstTime = time.Now()
	r.firstSequence = uint64(r.record.committed()) + 1
	if r.service.limitedFirst {
		r.deployWithMaxDeliver()
	}
	r.startService()
	sandbox.WaitFor(r.t, harness.Limit, "the service has registered its consumers", func() (bool, error) {
		var registered int
		const query = "SELECT count(*) FROM inbox_consumers WHERE durable = ANY ($1)"
		r.check(r.world.Conn.QueryRow(r.t.Context(), query, r.durables()).Scan(&registered))
		if r.supervisor.refusals.Load() > 0 {
			r.t.Fatal("the service does not start")
		}
		return registered == len(r.durables()), nil
	})
}

// catchUp runs the service until it has nothing left to do.
func (r *round) catchUp() {
	r.startService()
	err := sandbox.Until(r.t.Context(), harness.Limit, "the service has nothing left to do", func() (bool, error) { return r.idle(), nil })
	if err == nil {
		return
	}
	r.t.Errorf("the service is stalled: %v\n%s", err, r.describeBacklog())
	r.stopService()
	_, faults := judge(r.service, r.record.events, r.observe(), r.verify())
	r.report(faults)
	r.t.FailNow()
}

// idle reports whether JetStream has no more work for the service, and each held event is behind a dead letter.
func (r *round) idle() bool {
	for _, name := range r.durables() {
		consumer := r.consumer(name)
		if consumer == nil {
			return false
		}
		// A consumer can report no backlog while it is being created, so the service must also be asking for messages.
		info := consumer.CachedInfo()
		if info.NumWaiting == 0 || info.NumPending > 0 || info.NumAckPending > 0 {
			return false
		}
		if r.hasUndelivered(info) {
			return false
		}
	}
	seen := r.observe()
	for id := range seen.held {
		if !seen.behindDeadLetter(r.record.find(id), r.record.events) {
			return false
		}
	}
	return true
}

// hasUndelivered reports whether the stream has a message for a consumer beyond its last delivery. NumPending can miss
// such a message, because the server tells its consumers of a new one only after it has stored it.
func (r *round) hasUndelivered(info *jetstream.ConsumerInfo) bool {
	filters := info.Config.FilterSubjects
	if len(filters) == 0 {
		filters = []string{cmp.Or(info.Config.FilterSubject, ">")}
	}
	for _, filter := range filters {
		_, err := r.stream.GetMsg(r.t.Context(), info.Delivered.Stream+1, jetstream.WithGetMsgSubject(filter))
		if !errors.Is(err, jetstream.ErrMsgNotFound) {
			r.check(err)
			return true
		}
	}
	return false
}

func (r *round) describeBacklog() string {
	var lines []string
	for _, name := range r.durables() {
		state := "deleted"
		if consumer := r.consumer(name); consumer != nil {
			info := consumer.CachedInfo()
			state = fmt.Sprintf("%d pending, %d without an ack, ack floor %d, delivered up to %d, MaxAckPending %d",
				info.NumPending, info.NumAckPending, info.AckFloor.Stream, info.Delivered.Stream, info.Config.MaxAckPending)
		}
		lines = append(lines, name+": "+state)
	}
	seen := r.observe()
	lines = append(lines, fmt.Sprintf("held: %v, dead: %v", slices.Sorted(maps.Keys(seen.held)), slices.Sorted(maps.Keys(seen.dead))))
	return strings.Join(lines, "\n")
}

func (r *round) check(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *round) report(faults []string) {
	r.t.Helper()
	for _, fault := range faults {
		r.t.Error(fault)
	}
}
