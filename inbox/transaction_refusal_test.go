package inbox

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

const (
	withoutPreparing = "&default_query_exec_mode=cache_describe"
	endOwnSession    = `PERFORM pg_terminate_backend(pg_backend_pid()); PERFORM pg_sleep(3600)`
)

// atCommitOf runs statements of PL/pgSQL during each commit of an event's effect.
func (m *consumerWorld) atCommitOf(id, statements string) {
	m.t.Helper()
	m.exec(fmt.Sprintf(`CREATE FUNCTION at_commit() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
			AS $$ BEGIN %s; RETURN NULL; END $$;
		CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON effects INITIALLY DEFERRED
			FOR EACH ROW WHEN (NEW.event_id = '%s') EXECUTE FUNCTION at_commit()`, statements, id))
}

// expectDead fails the test unless this event is the only dead letter, and its reason has a text.
func (m *consumerWorld) expectDead(id string, attempts int, reason string) {
	m.t.Helper()
	dead := m.dead()
	if len(dead) != 1 {
		m.t.Fatalf("dead: %+v, want only %s", dead, id)
	}
	got := dead[0]
	if got.ID != id || got.Attempts != attempts || !strings.Contains(got.Reason, reason) {
		m.t.Errorf("%s is dead after %d attempts: %s; want %s after %d: %s", got.ID, got.Attempts, got.Reason, id, attempts, reason)
	}
	if strings.Contains(got.Reason, "has committed") {
		m.t.Errorf("the handler is blamed for a commit: %s", got.Reason)
	}
}

// untilSettledOrBlamed waits for a dead letter and all acks. It fails at once if the log takes an error of PostgreSQL
// for an outage.
func (m *consumerWorld) untilSettledOrBlamed(r *running) {
	m.t.Helper()
	blame := regexp.MustCompile(`cannot use the database.*SQLSTATE`)
	sandbox.WaitFor(m.t, limit, "an event is dead", func() (bool, error) {
		if blame.MatchString(r.log.String()) {
			m.t.Fatal("the log blames the database")
		}
		return len(m.dead()) > 0, nil
	})
	m.settled()
}

// The pool has the only connection that the role may open, so the spare one cannot log in. The trigger's SQLSTATE is
// that of a shutdown.
func TestRefusedCommitCountsAtTheConnectionLimit(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.atCommitOf("e0", `RAISE 'out of stock' USING ERRCODE = 'admin_shutdown'`)
	m.url = m.asRole("ALL ON ALL TABLES IN SCHEMA public")
	m.exec(`ALTER ROLE ` + m.roleOf(m.url) + ` CONNECTION LIMIT 1`)
	m.configure = func(config *pgxpool.Config) { config.MaxConns = 1 }
	m.publishMany(2, 1)
	r := m.start(Config{Attempts: 3, Batch: 1})
	m.untilSettledOrBlamed(r)
	m.expectDead("e0", 3, "out of stock")
	m.expectEffects("e1")
}

func (m *consumerWorld) roleOf(url string) string {
	m.t.Helper()
	config, err := pgx.ParseConfig(url)
	m.must(err)
	return config.User
}

// The pooler has one server connection. Another event takes it at the failed commit, and keeps it until the attempt has
// counted.
func TestRefusedCommitCountsBehindAFullPgBouncer(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, noRedelivery)
	m.atCommitOf("e0", `RAISE 'out of stock'`)
	m.url = sandbox.Pooled(t, m.url, "default_pool_size = 1") + withoutPreparing
	m.direct = true
	m.expectCountBesideAWaitingEvent()
}

// After a commit that has lost its connection, the inbox asks whether the database was away. A pool whose connections
// are all taken is no outage.
func TestLostCommitCountsBesideABusyPool(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, noRedelivery)
	m.atCommitOf("e0", endOwnSession)
	m.configure = func(config *pgxpool.Config) { config.MaxConns = 1 }
	m.expectCountBesideAWaitingEvent()
}

// expectCountBesideAWaitingEvent is for a world with one connection, in which the commit of e0 fails. e1 waits for that
// connection, and then keeps it until the attempt of e0 has counted.
func (m *consumerWorld) expectCountBesideAWaitingEvent() {
	m.t.Helper()
	var calls atomic.Int64
	queued := make(chan struct{})
	counted := make(chan struct{})
	counts := sync.OnceFunc(func() { close(counted) })
	waitFor := map[string]chan struct{}{"e0": queued, "e1": counted}
	r := m.start(Config{
		Attempts: 2,
		MaxPause: 100 * time.Millisecond,
		Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			calls.Add(1)
			select {
			case <-waitFor[msg.ID]:
			case <-m.t.Context().Done():
			}
			return effect(ctx, tx, msg)
		},
		Observe: func(_ Message, outcome Outcome) {
			if outcome == Failed {
				counts()
			}
		},
	})
	m.publishNumbered(0, 2)
	waitCalls(m.t, &calls, 1)
	m.publishNumbered(1, 2)
	r.log.wait(m.t, "event_id=e1") // in the warning of a slow handler
	close(queued)
	m.untilSettledOrBlamed(r)
	m.expectDead("e0", 2, "SQLSTATE")
	m.expectEffects("e1")
}

// At each commit PgBouncer loses its server, so PostgreSQL's answer never arrives.
func TestCommitThatThePoolerAlwaysEndsBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.atCommitOf("e0", `RAISE NOTICE 'cut here'; RAISE 'out of stock'`)
	m.pgProxy.OnPg(func(msg sandbox.PgMessage) sandbox.Action {
		const noticeResponse = 'N'
		if !msg.ToServer && msg.Type == noticeResponse {
			return sandbox.CutConnection
		}
		return sandbox.Forward
	})
	m.url = sandbox.Pooled(t, strings.Replace(m.url, sandbox.PG(t).Addr(), m.pgProxy.Addr(), 1)) + withoutPreparing
	m.direct = true
	m.publishMany(2, 1)
	m.start(Config{Attempts: 3, Batch: 1})
	m.settled()
	m.expectDead("e0", 3, "08P01")
	m.expectEffects("e1")
}

// PostgreSQL also answers a commit with an error when it ends the session, as at a shutdown. That is an outage, which
// must not use up the event's only attempt (I20).
func TestOutageDuringACommitDoesNotCount(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.atCommitOf("e0", `PERFORM pg_advisory_xact_lock(1)`)
	blocker := m.openTransaction(`SELECT pg_advisory_xact_lock(1)`)
	m.url = m.asRole("ALL ON ALL TABLES IN SCHEMA public")
	role := m.roleOf(m.url)
	m.publishMany(1, 1)
	r := m.start(Config{Attempts: 1, Observe: noFailure(t)})
	m.untilBackend(`wait_event = 'advisory'`)

	m.lockOut(role)
	r.log.wait(t, "trying again")
	m.must(blocker.Rollback(t.Context()))
	m.exec(`ALTER ROLE ` + role + ` LOGIN`)
	m.settled()
	m.expectOnce("e0")
}

// lockOut refuses a role's logins, and ends its sessions. The one that waits for a lock ends last: if another session
// still answered the inbox then, there would have been no outage.
func (m *consumerWorld) lockOut(role string) {
	m.t.Helper()
	m.exec(`ALTER ROLE ` + role + ` NOLOGIN`)
	m.until(`SELECT count(pg_terminate_backend(pid, 60000)) = 0 FROM pg_stat_activity
		WHERE usename = '` + role + `' AND wait_event_type IS DISTINCT FROM 'Lock'`)
	m.endSessions(role)
}
