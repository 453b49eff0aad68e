package test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/test/harness"
)

const (
	addColumn = `ALTER TABLE outbox ADD COLUMN IF NOT EXISTS note text`
	givingWay = "giving way, and starting again"
)

// outboxByTopic has its events in the partition outbox_a.
func outboxByTopic() []string {
	return []string{
		`CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz) PARTITION BY LIST (topic)`,
		`CREATE TABLE outbox_a PARTITION OF outbox FOR VALUES IN ('a')`,
		`CREATE TABLE outbox_b PARTITION OF outbox FOR VALUES IN ('b')`,
	}
}

// lockMajors returns the oldest and the newest major of this run. From 16 on, an inspection of the slot locks plain tables, too.
func lockMajors(t *testing.T) []int {
	t.Helper()
	all := sandbox.Majors(t)
	oldest, newest := slices.Min(all), slices.Max(all)
	return slices.DeleteFunc(all, func(major int) bool { return major != oldest && major != newest })
}

// isTag reports whether a message is the CommandComplete of a statement. The proxy tells only its size.
func isTag(m sandbox.PgMessage, tag string) bool {
	return !m.ToServer && m.Type == 'C' && m.SizeBytes == 5+len(tag)+1
}

// afterLock returns a condition that matches the responses on a connection once it has locked the outbox for a snapshot.
func afterLock() func(sandbox.PgMessage) bool {
	previous := map[int]sandbox.PgMessage{} // response on each connection
	locked := map[int]bool{}
	return func(m sandbox.PgMessage) bool {
		if m.ToServer {
			return false
		}
		before := previous[m.Connection]
		previous[m.Connection] = m
		opening := isTag(before, "BEGIN") || isTag(before, "SET")
		if opening && isTag(m, "LOCK TABLE") {
			locked[m.Connection] = true
		}
		return locked[m.Connection]
	}
}

// readOfSnapshot returns a condition that matches the end of an early query in a snapshot. Holding that response makes the
// snapshot last, as a large table would.
func readOfSnapshot() func(sandbox.PgMessage) bool {
	inSnapshot := afterLock()
	requests := 0
	return func(m sandbox.PgMessage) bool {
		if inSnapshot(m) && m.Type == 'Z' { // ReadyForQuery
			requests++
		}
		return requests == 3 // the first has begun the transaction, and the second has taken the snapshot
	}
}

// holdSupply calls start, and returns when a repair has sent so many events, and gets no further row. It does not collect the
// acks of the events in flight meanwhile. Holding those acks instead would run into the ack timeout on a busy machine.
func (s *scene) holdSupply(events int64, start func()) {
	s.t.Helper()
	var sent atomic.Int64
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if sandbox.IsPublish(m) {
			sent.Add(1)
		}
		return sandbox.Forward
	})
	inSnapshot := afterLock()
	s.holdResponse(func(m sandbox.PgMessage) bool { return inSnapshot(m) && sent.Load() >= events }, start)
}

// holdResponse calls start, and returns when the proxy holds a response of PostgreSQL.
func (s *scene) holdResponse(matches func(sandbox.PgMessage) bool, start func()) {
	s.t.Helper()
	hook, held := sandbox.HoldFirst(matches)
	s.PGProxy.OnPg(hook)
	start()
	s.awaitHold(held)
}

// holdAcks calls start, and returns when a repair has sent so many events, and gets no further response from NATS.
func (s *scene) holdAcks(events int, start func()) {
	s.t.Helper()
	var publishing int // the repair's connection; the server also answers the pings of the others
	hook, held := sandbox.HoldFirst(func(m sandbox.NATSMessage) bool {
		if sandbox.IsPublish(m) {
			events--
			publishing = m.Connection
		}
		return events <= 0 && !m.ToServer && m.Connection == publishing
	})
	s.NATSProxy.OnNATS(hook)
	start()
	s.awaitHold(held)
}

func (s *scene) awaitHold(held <-chan struct{}) {
	s.t.Helper()
	select {
	case <-held:
	case <-time.After(sandbox.Stretch(harness.Limit)):
		s.t.Fatal("relay does not come to the moment at which it is to be held")
	}
}

// startMigration runs a statement without a lock_timeout, and returns when that waits for its lock. wait returns when it has ended.
func (s *scene) startMigration(statement string) (wait func()) {
	s.t.Helper()
	conn := connect(s.t, s.World)
	ctx, cancel := context.WithTimeout(s.t.Context(), sandbox.Stretch(harness.Limit))
	var running sync.WaitGroup
	var err error
	running.Go(func() {
		defer cancel()
		_, err = conn.Exec(ctx, statement)
	})
	s.t.Cleanup(running.Wait)
	s.await(`EXISTS (SELECT FROM pg_locks WHERE pid = $1 AND NOT granted)`, conn.PgConn().PID())
	return func() {
		s.t.Helper()
		running.Wait()
		if err != nil {
			s.t.Fatalf("the migration: %v", err)
		}
	}
}

// migrateAndWrite writes an event behind a migration that waits for relay. The test holds relay's work up,
// so unless relay gives way, its lock lasts for ever. The tests of rowset check how soon it does.
func (s *scene) migrateAndWrite() {
	s.t.Helper()
	wait := s.startMigration(addColumn)
	s.Exec(fmt.Sprintf(`SET lock_timeout = %d`, sandbox.Patience.Milliseconds()))
	s.write(1)
	s.Exec(`RESET lock_timeout`)
	wait()
}

// worker acks the messages of a work queue as they arrive, and is the record of what the stream has had.
type worker struct {
	mu  sync.Mutex
	ids []string
}

func (s *scene) startWorker() *worker {
	s.t.Helper()
	consumer, err := s.Stream().CreateOrUpdateConsumer(s.t.Context(), jetstream.ConsumerConfig{Durable: "worker"})
	s.must(err)
	w := &worker{}
	var last uint64
	consuming, err := consumer.Consume(func(m jetstream.Msg) {
		_ = m.Ack() // a lost ack shows as a message that stays
		meta, err := m.Metadata()
		if err != nil || meta.Sequence.Stream <= last { // a redelivery
			return
		}
		last = meta.Sequence.Stream
		w.mu.Lock()
		defer w.mu.Unlock()
		w.ids = append(w.ids, m.Headers().Get(jetstream.MsgIDHeader))
	})
	s.must(err)
	s.t.Cleanup(func() {
		closed := consuming.Closed()
		consuming.Stop()
		<-closed
	})
	return w
}

func (w *worker) received() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.ids)
}

// hasReceived checks that the stream has had exactly these events, in this order.
func (s *scene) hasReceived(w *worker, want []string) {
	s.t.Helper()
	s.awaitCount(0)
	sandbox.WaitFor(s.t, harness.Limit, "the worker has all events", func() (bool, error) {
		return uint64(len(w.received())) == s.lastSequence(), nil
	})
	if got := w.received(); !slices.Equal(got, want) { // want may have duplicates, which Difference reports
		s.t.Fatal(harness.Difference(want, got))
	}
}

// unpublished commits what write inserts in a transaction that has the table out of the publication.
func (s *scene) unpublished(write func()) {
	s.Exec(`BEGIN`)
	s.alterPublication("DROP")
	write()
	s.alterPublication("ADD")
	s.Exec(`COMMIT`)
	s.WaitConfirmed()
}

// beyondWindow is more events than a repair has read when it is held after heldAfter, so that an interruption leaves some unread.
const (
	heldAfter    = 500
	beyondWindow = publisher.DefaultWindow + 4000
)

// deliverOnly lets a relay store so many events, and kills it.
func (s *scene) deliverOnly(events int) {
	s.t.Helper()
	want := s.lastSequence() + uint64(events)
	s.NATSProxy.OnNATS(func(m sandbox.NATSMessage) sandbox.Action {
		if !sandbox.IsPublish(m) {
			return sandbox.Forward
		}
		events--
		if events < 0 {
			return sandbox.Drop
		}
		return sandbox.Forward
	})
	relay := s.Start(noAudit)
	sandbox.WaitFor(s.t, harness.Limit, "the events are stored", func() (bool, error) { return s.lastSequence() == want, nil })
	relay.Crash()
	s.NATSProxy.Cut()
	s.NATSProxy.OnNATS(nil)
}

func (s *scene) endsWith(process *harness.Relay, wantCode int, texts ...string) {
	s.t.Helper()
	if code := process.Exit(); code != wantCode {
		s.t.Fatalf("exit code %d, want %d", code, wantCode)
	}
	says(s.t, "the command", process.Log(), texts...)
}

func (s *scene) hasRecordedNoFailure() {
	s.t.Helper()
	if failures := s.text(`SELECT count(*) FROM relay_state.slots WHERE section = 'failed_repair'`); failures != "0" {
		s.t.Error("the repair has recorded a failure")
	}
}
