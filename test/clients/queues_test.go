package clients

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// afterASlowSearch limits a wait for a row that only a search finds. A slow search puts the next one off by up to 30 s.
const afterASlowSearch = harness.Limit + 30*time.Second

// publishOf publishes an event of an aggregate, whose handler does what the behaviour says.
func (s *site) publishOf(aggregate, id, behaviour string) {
	s.T.Helper()
	m := event(behaviour)
	m.Header.Set(outbox.HeaderMsgID, id)
	m.Header.Set(outbox.HeaderAggregateID, aggregate)
	s.publishMsg(m)
}

// hold stores a row as a replica that has died would have left it. As in event, the id is also the behaviour.
func (s *site) hold(stream, aggregate, id string) {
	s.T.Helper()
	s.Exec(`INSERT INTO inbox_held (consumer, stream, aggregate_id, event_id, stream_sequence, subject, headers, payload, due_at)
		VALUES ('shipping', $1, $2, $3, 1, $4, jsonb_build_object('Nats-Msg-Id', ARRAY[$3]), $5, now() - interval '1 min')`,
		stream, aggregate, id, s.partitioned(placed, aggregate), event(id).Data)
}

func aggregatesRunAtOnce(s *site) {
	const odd = `o'b\ %s $1 `
	s.impatientConsumer()
	s.Exec(closeGate)
	for i, aggregate := range []string{"a", odd, strings.Repeat("😀", 3000)} {
		s.publishOf(aggregate, odd+strconv.Itoa(i), "waits at the gate")
		s.publishOf(aggregate, fmt.Sprint("behind ", i), "works")
	}
	s.publish("passes")
	replica := s.replica("TIMEOUT=3600", "SUBJECTS="+placed+" "+cancelled)
	s.Await(`(SELECT count(*) ` + atTheGate + `) = 3 AND EXISTS (SELECT FROM effects)`)
	s.expectRows(`SELECT id FROM effects`, "passes")
	s.Exec(openGate)
	s.awaitIdle()
	s.expectRows(`SELECT count(*)::text FROM effects`, "7")
	s.terminate(replica)
	outages := harness.Lines(replica.Tail(), "cannot consume") // on a busy machine, a login can time out
	if lines := harness.Lines(replica.Tail(), ready); lines < 1 || lines > 1+outages {
		s.T.Errorf("the replica is ready %d times, with %d outages", lines, outages)
	}
	s.expectLines(replica, "its filter lacks", 1)
}

func defaultDrainsQueues(s *site) {
	s.Exec(inbox.DDL())
	s.Exec(closeGate)
	s.hold("OUTBOX", s.aggregate, "waits at the gate")
	s.publish("behind")
	s.publishOf("other", "passes", "works")
	s.replica("TIMEOUT=3600")
	s.replica("TIMEOUT=3600")
	s.awaitAcks()
	s.expectRows(`SELECT id FROM effects`, "passes")
	s.expectRows(`SELECT event_id FROM inbox_held ORDER BY place`, "waits at the gate", "behind")
	s.Exec(openGate)
	s.Await(`NOT EXISTS (SELECT FROM inbox_held)`)
	s.expectRows(`SELECT id FROM effects WHERE id <> 'passes' ORDER BY n`, "waits at the gate", "behind")
}

// A lost ack brings an event again while its row is in work. Waiting for that claim would stop all aggregates.
func secondDeliveryOfARow(s *site) {
	s.Exec(inbox.DDL())
	s.Exec(closeGate)
	s.hold("OUTBOX", s.aggregate, "waits at the gate")
	s.replica("TIMEOUT=3600")
	s.Await(`EXISTS (SELECT ` + atTheGate + `)`)
	s.publish("waits at the gate")
	s.publishOf("other", "passes", "works")
	s.replica("TIMEOUT=3600")
	s.expectEffects("passes")
	s.Exec(openGate)
	s.Await(`NOT EXISTS (SELECT FROM inbox_held)`)
	s.expectEffects("waits at the gate", "passes")
}

// The pause has the row's lock, so that idle loops do not use up the attempts. The alert needs an unchanged due_at.
func failingEventKeepsItsRow(s *site) {
	s.Exec(inbox.DDL())
	s.hold("OUTBOX", s.aggregate, "fails")
	const unchanged = `SELECT (due_at, loads)::text FROM inbox_held WHERE event_id = 'fails'`
	before := s.Text(unchanged)
	s.publish("behind")
	s.publishOf("other", "passes", "works")
	s.replica()
	s.Await(`(SELECT max(attempts) FROM inbox_held) >= 3 AND EXISTS (SELECT FROM effects)`)
	s.Await(`EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE datname = current_database()
		AND locktype = 'advisory' AND state = 'idle in transaction' AND backend_xid IS NULL
		AND state_change < now() - interval '0.5 s')`)
	s.expectRows(unchanged, before)
	s.expectRows(`SELECT id FROM effects`, "passes")
}

// A failure ends its session, so the row has no lock until that loop has logged in again.
func slowLoginAfterAFailure(s *site) {
	s.publishOf("a", "fails", "fails")
	s.publishOf("b", "is permanent", "is permanent")
	s.replica("ATTEMPTS=3", "LOGIN_MS=2000")
	s.awaitIdle()
	s.expectRows(`SELECT event_id || ' ' || attempts FROM inbox_dead ORDER BY 1`, "fails 3", "is permanent 1")
	s.expectRows(`SELECT last_value || ' calls' FROM effects_n_seq`, "4 calls")
}

// Another replica can take the row during that login. If both counted, the dead letter would come before its time.
func repeatedAttemptCountsOnce(s *site) {
	s.Exec(closeGate)
	s.publish("waits at the gate")
	s.replica("TIMEOUT=3600")
	s.Await(`EXISTS (SELECT ` + atTheGate + `)`)
	s.Exec(`UPDATE inbox_held SET attempts = 1`)
	s.Exec(`SELECT pg_cancel_backend(pid) ` + atTheGate)
	s.Await(`(SELECT last_value FROM effects_n_seq) = 2`)
	s.expectRows(`SELECT attempts::text FROM inbox_held`, "1")
}

// More orders than loops fail until their customer exists, whose row is the last.
func dependentAggregates(s *site) {
	s.Exec(inbox.DDL())
	s.Exec(`ALTER TABLE effects ADD UNIQUE (id), ADD customer text DEFAULT 'customer' REFERENCES effects (id)`)
	for _, id := range append(fixture.EventIDs(1, 6), "customer") {
		s.hold("OUTBOX", id, id)
	}
	s.replica("ATTEMPTS=1000000")
	s.awaitIdle()
	s.expectRows(`SELECT count(*)::text FROM effects`, "7")
}

// While a handler's dependency is down, the backlog stays in the stream, and does not turn into dead letters.
func failuresStopTheIntake(s *site) {
	for _, id := range fixture.EventIDs(1, 60) {
		s.publishOf(id, id, "fails")
	}
	s.awaitLines(s.replica(), "an event failed", 30)
	s.expectRows(`SELECT greatest(count(*), 12)::text FROM inbox_held`, "12")
}

func fullQueues(s *site) {
	s.Exec(inbox.DDL())
	for _, id := range append([]string{"fails"}, fixture.EventIDs(1, 989)...) {
		s.hold("OUTBOX", "busy", id)
	}
	for _, id := range fixture.EventIDs(1001, 1030) {
		s.publishOf("busy", id, "works")
	}
	s.publish("stays in the stream")
	replica := s.replica()
	s.Await(`(SELECT max(attempts) FROM inbox_held) >= 3`)
	s.expectRows(`SELECT id FROM effects`)
	s.awaitLog(replica, "inbox_held is full")
	s.expectLines(replica, "inbox_held is full", 1)
	harness.Says(s.T, "the warning", strings.ReplaceAll(replica.Tail(), `"`, "'"), "aggregate_id='busy' rows=")
	s.Exec(`DELETE FROM inbox_held`)
	s.Await(`EXISTS (SELECT FROM effects WHERE id = 'stays in the stream')`)
}

func retriesComeFirst(s *site) {
	s.Exec(inbox.DDL())
	ids := fixture.EventIDs(1, 30)
	for _, id := range ids[:20] {
		s.requestRetry("OUTBOX", placed, id)
	}
	s.publish(ids[20:]...)
	s.replica("WORK_MS=20")
	s.expectEffects(ids...)
}

func rowsOfAnotherStream(s *site) {
	s.Exec(inbox.DDL())
	s.hold("RETURNS", s.aggregate, "foreign")
	s.publish("own")
	s.replica()
	s.expectEffects("own")
	s.expectRows(`SELECT event_id FROM inbox_held`, "foreign")
}

// The handlers have the role's level, and the queues fail none of them.
func serializableRole(s *site) {
	s.Exec(inbox.DDL())
	s.Exec(`ALTER TABLE inbox_held ADD CHECK (current_setting('transaction_isolation') = 'read committed')`)
	s.Exec(`ALTER TABLE effects ADD level text DEFAULT current_setting('transaction_isolation');
		ALTER DATABASE ` + fixture.Ident(s.Conn.Config().Database) + ` SET default_transaction_isolation = serializable`)
	for i, id := range fixture.EventIDs(1, 100) {
		s.publishOf(strconv.Itoa(i%7), id, "works")
	}
	replica := s.replica("ATTEMPTS=1", "WORK_MS=5")
	s.awaitIdle()
	s.expectRows(`SELECT count(*)::text FROM effects WHERE level = 'serializable'`, "100")
	s.expectLines(replica, "could not serialize", 0)
}

// A migration that moves the tables begins with processed_events. An event that had inbox_held by then would deadlock.
func orderOfLocks(s *site) {
	s.publish("first") // until its first ack, a service also waits for the table in its checks
	s.replica()
	s.expectEffects("first")
	migration := sandbox.Connect(s.T, s.Database)
	_, err := migration.Exec(s.T.Context(), `BEGIN; LOCK processed_events`)
	s.Must(err)
	s.publish("works")
	s.Await(`EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation')`)
	_, err = migration.Exec(s.T.Context(), `LOCK inbox_dead, inbox_held NOWAIT; COMMIT`)
	s.Must(err)
	s.expectEffects("first", "works")
}

// The look-ups in inbox_held steer the planner, also inside the handler's transaction.
// With enable_sort off they must not have JIT, or a row policy that sorts is compiled for each event.
func plannerSettings(s *site) {
	role, login := s.narrowRole()
	s.Exec(`GRANT ALL ON inbox_held TO ` + role)
	// The planner itself calls an immutable function, so this policy divides by zero in such a statement.
	s.Exec(`CREATE FUNCTION planned_with(text) RETURNS bool IMMUTABLE RETURN current_setting($1)::bool;
		ALTER TABLE inbox_held ENABLE ROW LEVEL SECURITY;
		CREATE POLICY probe ON inbox_held USING (1 / (planned_with('enable_sort') OR NOT planned_with('jit'))::int = 1);
		ALTER TABLE effects ADD settings bool[]
			DEFAULT ARRAY[planned_with('enable_sort'), planned_with('enable_indexscan'), planned_with('jit')]`)
	s.publish("works")
	replica := s.replica(login, "PGOPTIONS=-c jit=on")
	s.expectEffects("works")
	s.expectLines(replica, "division by zero", 0)
	s.terminate(replica)
	s.publish("own settings")
	s.replica(login, "PGOPTIONS=-c jit=off -c enable_sort=off")
	s.expectEffects("works", "own settings")
	s.expectRows(`SELECT settings::text FROM effects ORDER BY n`, "{t,t,t}", "{f,t,f}")
}

// Under an old snapshot, as during pg_dump, the deleted rows stay, and an event must not read them all.
func oldSnapshot(s *site) {
	const deadRows = 60_000
	perEvent := s.buffersUnderOldSnapshot(deadRows, 400)
	pages, err := strconv.Atoi(s.Text(`pg_relation_size('inbox_held') / 8192`))
	s.Must(err)
	if perEvent > pages/2 {
		s.T.Errorf("an event reads %d buffers of a table with %d pages", perEvent, pages)
	}
}

// buffersUnderOldSnapshot returns the buffers of inbox_held and its indexes that an event takes, searches included.
func (s *site) buffersUnderOldSnapshot(deadRows, events int) int {
	s.Exec(inbox.DDL())
	s.Exec(`ALTER TABLE inbox_held SET (autovacuum_enabled = off)`)
	_, err := sandbox.Connect(s.T, s.Database).Exec(s.T.Context(), `BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1`)
	s.Must(err)
	// A session has reported its statistics when it has ended.
	buffers := func() int {
		s.Await(`NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'measured')`)
		n, err := strconv.Atoi(s.Text(`SELECT heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit
			FROM pg_statio_user_tables WHERE relname = 'inbox_held'`))
		s.Must(err)
		return n
	}
	past := sandbox.Connect(s.T, s.Database)
	_, err = past.Exec(s.T.Context(), fmt.Sprintf(`SET application_name = measured; BEGIN;
		INSERT INTO inbox_held (consumer, stream, aggregate_id, event_id, stream_sequence, subject, headers, payload)
		SELECT 'shipping', 'OUTBOX', md5((i / 4)::text), md5(i::text), i, 'x', '{}', '' FROM generate_series(1, %d) i;
		COMMIT; BEGIN; DELETE FROM inbox_held; COMMIT; ANALYZE inbox_held`, deadRows))
	s.Must(err)
	s.Must(past.Close(s.T.Context()))
	before := buffers()
	for i, id := range fixture.EventIDs(1, events) {
		s.publishOf(strconv.Itoa(i/4), id, "works")
	}
	replica := s.replica("PGAPPNAME=measured")
	for done := 100; done <= events; done += 100 {
		sandbox.WaitFor(s.T, afterASlowSearch, "the events have their effects", func() (bool, error) {
			effects, err := strconv.Atoi(s.Text(`SELECT count(*) FROM effects`))
			return effects >= done, err
		})
	}
	s.terminate(replica)
	perEvent := (buffers() - before) / events
	s.T.Logf("%d buffers for an event beside %d dead rows", perEvent, deadRows)
	return perEvent
}

// Each loop replaces its connection while it is idle, and not when it has the one message in flight.
func idleConnectionsBreak(s *site) {
	replica := s.replica("DATABASE_URL=" + s.databaseThrough(s.PGProxy))
	s.awaitLog(replica, ready)
	cut := s.Text(`now()`)
	s.PGProxy.Cut()
	s.Await(`(SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'
		AND backend_start > $1::text::timestamptz) = $2`, cut, s.concurrency)
}

func moreLoopsThanMaxWaiting(s *site) {
	config := jetstream.ConsumerConfig{Durable: "shipping", MaxAckPending: 1, MaxWaiting: 1}
	_, err := s.JS.CreateConsumer(s.T.Context(), "OUTBOX", config)
	s.Must(err)
	replica := s.replica("ATTEMPTS=2")
	s.awaitLog(replica, ready)
	s.publish("fails", "next")
	s.expectEffects("next")
	s.expectLines(replica, "refused a fetch", 0)
}

func wrongSetupForConcurrency(s *site) {
	s.publish("waiting")
	role, login := s.narrowRole()
	s.Exec(`REVOKE DELETE ON inbox_held FROM ` + role)
	s.expectRefusal("DELETE on the table inbox_held", login)
	s.Must(s.JS.DeleteConsumer(s.T.Context(), "OUTBOX", "shipping"))
	_, err := s.JS.CreateConsumer(s.T.Context(), "OUTBOX", jetstream.ConsumerConfig{Durable: "shipping", MaxAckPending: 2})
	s.Must(err)
	s.expectRefusal("max_ack_pending")
}
