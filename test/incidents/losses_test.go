package incidents

import (
	"errors"
	"strings"
	"syscall"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// The watcher has checked the records before they are lost, and it meets the standby before the promotion.
func TestLaggingStandbyIsPromoted(t *testing.T) {
	incident(t)
	primary := ownPostgres(t, nil)
	endpoint := harness.Proxy(t, primary.Addr())
	s := openShop(t, harness.Config{}, strings.Replace(primary.URL("postgres"), primary.Addr(), endpoint.Addr(), 1))
	standby, err := primary.StartStandby(t.Context())
	s.must(err)
	t.Cleanup(func() { _ = standby.Close() })
	s.must(standby.Stop(t.Context(), sandbox.Fast))
	s.order(82)
	s.expectHealth()

	s.must(primary.Stop(t.Context(), sandbox.Immediate))
	s.must(standby.Start(t.Context()))
	endpoint.SetTarget(standby.Addr())
	s.awaitWatcher("the watcher meets the standby", func(g gauges) bool {
		return g["inbox_watcher_blind"] > 0 && strings.Contains(s.watcher.Tail(), "is a standby")
	})
	s.lasts(6, "the database is a standby", "InboxWatcherBlind", effectsUnchecked)

	s.must(standby.TakeOver(t.Context()))
	s.expectLoss(82)
	s.cure()
}

// forEachTable returns a statement that runs SQL for each table of the service, whose name replaces %1$I.
func forEachTable(sql string) string {
	return `DO $$ DECLARE t text; BEGIN FOR t IN SELECT tablename FROM pg_tables WHERE schemaname = 'public' LOOP
		EXECUTE format('` + sql + `', t); END LOOP; END $$`
}

// So many events follow the loss that only a sweep finds it. A new watcher therefore knows nothing of it at first.
// The dump is a copy of the rows, because a downloaded PostgreSQL has no pg_dump.
func TestDumpIsRestoredWhileTheWatcherIsDown(t *testing.T) {
	incident(t)
	s := openShop(t, harness.Config{}, sandbox.Database(t))
	s.exec(s.inboxURL, `CREATE SCHEMA dump;`+forEachTable(`CREATE TABLE dump.%1$I AS TABLE %1$I`))
	s.order(300)
	s.killWatcher()
	s.stopService()
	s.exec(s.inboxURL, forEachTable(`TRUNCATE %1$I; INSERT INTO %1$I OVERRIDING SYSTEM VALUE TABLE dump.%1$I`))
	s.startService(s.inboxURL)
	s.order(800)
	s.lasts(6, "the watcher is down", watcherDown, effectsUnchecked)
	s.startWatcher(quickRounds())
	s.expectLoss(300)

	s.killWatcher()
	s.lasts(60, "the watcher has died", effectsLost, watcherDown, effectsUnchecked)
	s.startWatcher(oneRound())
	s.awaitAboveZero("inbox_unchecked_messages")
	s.lasts(60, "its successor has not reached the loss", effectsLost)
	s.killWatcher()
	s.startWatcher(quickRounds())
	s.expectLoss(300)
	s.cure()
}

func TestRestoreLosesARareEventBehindPgBouncer(t *testing.T) {
	incident(t)
	pg := ownPostgres(t, nil)
	pooled := sandbox.Pooled(t, pg.URL("postgres"), "server_login_retry = 1")
	s := openShop(t, harness.Config{}, pooled+"&default_query_exec_mode=cache_describe")
	s.must(pg.Backup(t.Context()))
	s.order(1)
	s.publish("click", 1000)
	s.expectHealth()

	s.must(pg.Restore(t.Context()))
	s.expectLoss(1)
	s.cure()
}

// The server recovers from the crash of one process by itself, so its start time does not give the loss away.
func TestCrashLosesAsynchronousCommits(t *testing.T) {
	incident(t)
	pg := ownPostgres(t, map[string]string{"autovacuum": "off", "restart_after_crash": "on"})
	s := openShop(t, harness.Config{}, pg.URL("postgres"))
	s.stopService()
	s.handlerSQL = `SET LOCAL synchronous_commit = off`
	s.startService(s.inboxURL)

	// The service's own notes are synchronous commits. If one comes just before the crash, it saves all earlier ones.
	sandbox.WaitFor(t, harness.Limit, "a crash loses commits", func() (bool, error) {
		s.crashAfter(func() { s.order(44) })
		return s.lost() > 0, nil
	})
	s.expectLoss(s.lost())
	s.cure()
}

// crashAfter suspends the WAL writer of the inbox's server during some work, and then kills that process.
func (s *shop) crashAfter(work func()) {
	pid := value[int](s, s.inboxURL, `SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'`)
	s.must(syscall.Kill(pid, syscall.SIGSTOP))
	defer func() {
		s.must(syscall.Kill(pid, syscall.SIGKILL))
		sandbox.WaitFor(s.t, harness.Limit, "the server notices the crash", func() (bool, error) {
			return errors.Is(syscall.Kill(pid, 0), syscall.ESRCH), nil
		})
	}()
	work()
}

func TestStrayReplicaTakesEvents(t *testing.T) {
	incident(t)
	elsewhere := sandbox.Database(t)
	s := openShop(t, harness.Config{}, sandbox.Database(t))
	s.exec(elsewhere, inbox.DDL()+effectsTable)
	s.stopService()
	s.startService(elsewhere)
	s.order(30)
	s.expectLoss(30)

	s.stopService()
	s.startService(s.inboxURL)
	s.cure()
}

// The consumer does without package inbox, and has no row in inbox_horizons, so its losses count as unknown.
func TestForeignConsumerAcksWithoutARecord(t *testing.T) {
	incident(t)
	s := newShop(t, harness.Config{}, sandbox.Database(t))
	consumer, err := s.JS.CreateConsumer(t.Context(), s.StreamName, jetstream.ConsumerConfig{Durable: "shipping"})
	s.must(err)
	s.startWatcher(quickRounds())
	s.awaitListed(true)
	s.awaitWatcher("the first round has ended", func(g gauges) bool { return len(g) > 0 })
	s.lasts(6, "the consumer has no record at all", effectsUnchecked)

	s.publish("order", 10)
	for i := range 10 {
		message, err := consumer.Next()
		s.must(err)
		if i < 3 {
			s.exec(s.inboxURL, `WITH claim AS (INSERT INTO processed_events (consumer, event_id) VALUES ('shipping', $1))
				INSERT INTO effects VALUES ($1)`, message.Headers().Get(jetstream.MsgIDHeader))
		}
		s.must(message.DoubleAck(t.Context()))
	}
	s.awaitCount(0, s.lost())
	s.lasts(3, "seven acks have no record", effectsLost)

	dryRun := s.verify(notBalanced, "--pruned-before", "never") // nothing has recorded this consumer's earlier filters
	s.paste(dryRun)
	s.awaitCount(0, s.lost())
	s.paste(strings.ReplaceAll(dryRun, " --dry-run", ""))
	s.awaitCount(0, 0)
	s.awaitAboveZero("inbox_dead_letters")
	s.lasts(6, "nothing serves the retries", "InboxDeadLetters")
	s.exec(s.inboxURL, `WITH retry AS (DELETE FROM inbox_dead WHERE attempts < 0 RETURNING consumer, event_id),
		claim AS (INSERT INTO processed_events (consumer, event_id) TABLE retry ON CONFLICT DO NOTHING)
		INSERT INTO effects SELECT event_id FROM retry`)
	s.expectHealth()
}

// A failover undoes events together with their effects. The watcher cannot know that, and the cure must not apply them.
func TestEventsAreRolledBack(t *testing.T) {
	incident(t)
	pg := ownPostgres(t, nil)
	s := openShop(t, harness.Config{Postgres: pg}, "")
	s.must(pg.CopyDisk(t.Context()))
	s.order(6)
	s.relay.Stop()
	s.must(pg.Restore(t.Context()))
	s.must(pg.Promote(t.Context()))
	s.startRelay("--audit-every=100ms")
	s.awaitCount(6, 0)
	s.lasts(3, "six events are rolled back", effectsLost)

	s.paste(s.verify(balanced))
	if retries := value[int](s, s.inboxURL, `SELECT count(*) FROM inbox_dead`); retries > 0 {
		t.Errorf("%d rolled-back events wait for an effect", retries)
	}
	s.expectHealth()

	s.awaitRollback()
	s.lasts(1, "the relay has found the rollback, too", "RelayEventsRolledBack")
}
