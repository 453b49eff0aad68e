package incidents

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

func TestHeldEventsInPython(t *testing.T) {
	incident(t)
	dir := sandbox.CopyPython(t, "../clients/testdata/service.py")
	heldEvents(t, sandbox.Python(t), filepath.Join(dir, "service.py"))
}

func TestHeldEventsInTypeScript(t *testing.T) {
	incident(t)
	dir := sandbox.CompileTypeScript(t, "../clients/testdata/service.mts")
	heldEvents(t, "node", filepath.Join(dir, "service.mjs"))
}

// A concurrent service acks its events before it handles them, so only the age of their rows shows a fault. The test
// makes the rows eleven minutes older. That must last through further attempts, and must pass in a service that works.
func heldEvents(t *testing.T, interpreter, script string) {
	s := newShop(t, harness.Config{}, "")
	s.exec(s.inboxURL, `CREATE SEQUENCE attempts;
		CREATE FUNCTION work() RETURNS bigint LANGUAGE sql AS $$SELECT nextval('attempts') FROM pg_sleep(0.1)$$;
		ALTER TABLE effects ADD id text, ADD seen text, ADD attempt bigint DEFAULT work()`)
	start := func(setting string) *sandbox.Process {
		replica, err := sandbox.StartProcess(t.Context(), sandbox.ProcessConfig{Path: interpreter, Args: []string{script}, Env: []string{
			"CONSUMER=shipping", "STREAM=" + s.StreamName, "SUBJECTS=" + s.Subject("order"), "CONCURRENCY=4",
			"DATABASE_URL=" + s.inboxURL, "NATS_URL=" + s.natsURL, setting,
		}})
		s.must(err)
		t.Cleanup(func() { _ = replica.Close() })
		return replica
	}
	s.startWatcher(quickRounds())

	for _, fault := range []string{"fails", "hangs"} {
		replica := start("TIMEOUT=1")
		s.orderFor(1, 1, fault)
		s.ageHeldEvents()
		s.awaitAttempts(3)
		s.awaitCount(0, 0) // a round reads the table before it begins this check, so the next one counts
		s.awaitCount(0, 0)
		s.lasts(2, "a handler "+fault, "InboxHeldEvents")
		s.must(replica.Kill())
		replica = start("CURED=1")
		s.awaitWatcher("the event is handled", func(g gauges) bool { return g["inbox_held_events"] == 0 })
		s.lasts(1, "the handler is corrected")
		s.must(replica.Kill())
	}

	const backlog = `SELECT (SELECT count(*) FROM outbox) - (SELECT count(*) FROM effects)`
	start("CURED=1")
	for _, aggregates := range []int{40, 2} {
		s.orderFor(aggregates, 40, "works")
		s.ageHeldEvents()
		s.awaitCount(0, 0) // later scrapes are newer than the ageing
		s.awaitWatcher("only newer events wait", func(g gauges) bool {
			if value[int](s, s.inboxURL, backlog) < 20 {
				s.orderFor(aggregates, 20, "works")
			}
			return g["inbox_held_events"] > 0 && g["inbox_held_overdue_seconds"] < 600
		})
		s.lasts(20, "the service is busy")
		s.awaitTrue(backlog + ` = 0`)
	}
}

// orderFor commits orders whose payload says what the handler does.
func (s *shop) orderFor(aggregates, events int, behaviour string) {
	s.exec(s.Database, `INSERT INTO outbox (topic, aggregate_id, payload)
		SELECT 'order', i % $1, to_jsonb($3::text) FROM generate_series(1, $2) i`, aggregates, events, behaviour)
}

func (s *shop) ageHeldEvents() {
	s.t.Helper()
	s.awaitTrue(`WITH aged AS (UPDATE inbox_held SET due_at = due_at - interval '11 minutes' RETURNING 1)
		SELECT count(*) > 0 FROM aged`)
}

func (s *shop) awaitAttempts(further int) {
	s.t.Helper()
	before := value[int](s, s.inboxURL, `SELECT last_value FROM attempts`)
	s.awaitTrue(fmt.Sprintf(`SELECT last_value >= %d FROM attempts`, before+further))
}

func (s *shop) awaitTrue(query string) {
	s.t.Helper()
	sandbox.WaitFor(s.t, harness.Limit, query, func() (bool, error) { return value[bool](s, s.inboxURL, query), nil })
}
