package inbox

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/internal/sandbox"
)

const crashText = "a process ended"

// openWithSuspects returns a consumerWorld whose events get a crash note at their next delivery.
func openWithSuspects(t *testing.T, events int, change ...func(*jetstream.ConsumerConfig)) *consumerWorld {
	t.Helper()
	m := openConsumerWorld(t, change...)
	m.publishMany(events, 1)
	m.redeliver(events, suspicious-1)
	return m
}

// untilBackend waits until a backend of the test's database meets a condition on pg_stat_activity.
func (m *consumerWorld) untilBackend(condition string) {
	m.t.Helper()
	m.until(`EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND ` + condition + `)`)
}

// expectNoCrash fails the test unless a replica gives the events of one aggregate their effects, and counts no crash.
func (m *consumerWorld) expectNoCrash(next *running, events int) {
	m.t.Helper()
	m.expect(events, 1)
	if dead := m.dead(); len(dead) > 0 || next.log.count(crashText) > 0 {
		m.t.Errorf("a crash is counted, dead: %+v", dead)
	}
}

// The rollback of a stopping replica lets its successor read the crash note, which is deleted only a moment later.
func TestSuccessorFindsTheNoteOfALiveReplica(t *testing.T) {
	t.Parallel()
	m := openWithSuspects(t, 2, func(c *jetstream.ConsumerConfig) { c.AckWait = 3 * time.Second })
	var returned atomic.Bool
	cancelled, noteSeen := make(chan struct{}), make(chan struct{})
	m.configure = func(config *pgxpool.Config) {
		config.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) {
			if returned.Load() {
				await(t, noteSeen)
			}
			return true, nil
		}
	}
	var calls atomic.Int64
	old := m.start(Config{Stream: m.stream, StopTimeout: time.Hour, Handle: func(context.Context, pgx.Tx, Message) error {
		calls.Add(1)
		await(t, cancelled)
		returned.Store(true)
		return context.Canceled
	}})
	waitCalls(t, &calls, 1)
	stopped := make(chan error, 1)
	go func() { stopped <- old.stop() }()

	m.configure = nil
	next := m.start(Config{Stream: m.stream})
	m.untilBackend(`wait_event_type = 'Lock'`)
	close(cancelled)
	sandbox.WaitFor(t, limit, "the successor has read the note", func() (bool, error) {
		return strings.Contains(next.log.String(), "has a crash note") || next.log.count(crashText) > 0, nil
	})
	close(noteSeen)
	m.must(<-stopped)
	m.expectNoCrash(next, 2)
}

// await waits until a channel is closed, or the test ends.
func await(t *testing.T, closed <-chan struct{}) {
	select {
	case <-closed:
	case <-t.Context().Done():
	}
}

// While the synchronous standby is away, each stop interrupts a commit, which has succeeded all the same.
func TestStopsWhileCommitsWaitForAStandby(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	const events = 8
	m := openWithSuspects(t, events)
	m.moveTo(sandbox.PostgresConfig{
		Settings: map[string]string{"synchronous_standby_names": "absent", "synchronous_commit": "local"},
	})
	m.oldTables() // with these, a replica commits nothing at its start
	m.direct = true
	m.configure = func(config *pgxpool.Config) { config.ConnConfig.RuntimeParams["synchronous_commit"] = "on" }
	for range deadly + 1 {
		r := m.start(Config{Stream: m.stream, StopTimeout: time.Millisecond})
		m.untilBackend(`wait_event = 'SyncRep'`)
		m.must(r.stop())
		m.until(`NOT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')`)
		if notes := m.dead(); len(notes) > 0 {
			t.Fatalf("a clean stop has left %+v", notes)
		}
	}
	m.configure = nil
	m.expectNoCrash(m.start(Config{}), events)
}

// A stop interrupts the commit of a note, which goes on on the server. The note's deletion must not overtake it.
func TestStopDuringTheCommitOfANote(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openWithSuspects(t, 1)
	// The first commit ignores pgx's cancel request, and goes on until another transaction waits for it.
	m.exec(`CREATE SEQUENCE commits;
		CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF nextval('commits') > 1 THEN RETURN NULL; END IF;
			LOOP BEGIN
				WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))) LOOP
					PERFORM pg_sleep(0.2);
				END LOOP;
				RETURN NULL;
			EXCEPTION WHEN query_canceled THEN NULL; END; END LOOP;
		END $$;
		CREATE CONSTRAINT TRIGGER slow AFTER INSERT ON inbox_dead INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION slow()`)
	old := m.serve(Service{Config: Config{StopTimeout: time.Millisecond}})
	m.untilBackend(`wait_event = 'PgSleep'`)
	m.must(old.stop())
	m.expectNoCrash(m.serve(Service{}), 1)
}

// PgBouncer passes a cancel request on only while its client is connected. A statement that ran on would keep the note
// locked, and the stopping replica could not delete it.
func TestStopCancelsAStatementBehindPgBouncer(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openWithSuspects(t, 1)
	url := sandbox.Pooled(t, m.url) + "&default_query_exec_mode=cache_describe"
	old := m.serve(Service{DatabaseURL: url, Config: Config{StopTimeout: time.Millisecond}, Handle: faultless(`SELECT pg_sleep(3600)`)})
	m.untilBackend(`wait_event = 'PgSleep'`)
	m.must(old.stop())
	if notes := m.dead(); len(notes) > 0 {
		t.Fatalf("a clean stop has left %+v", notes)
	}
	m.expectNoCrash(m.serve(Service{DatabaseURL: url}), 1)
}

// A single error, such as a cancel request of an operator, does not leave a note behind.
func TestDeletionOfANoteIsRepeated(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openWithSuspects(t, 1)
	// The trigger fails one deletion, after the handler has reset the sequence.
	m.exec(`CREATE SEQUENCE refusals; SELECT setval('refusals', 100);
		CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF nextval('refusals') = 1 THEN RAISE query_canceled; END IF;
			RETURN OLD;
		END $$;
		CREATE TRIGGER refuse BEFORE DELETE ON inbox_dead FOR EACH ROW EXECUTE FUNCTION refuse()`)
	var calls atomic.Int64
	old := m.serve(Service{Config: Config{StopTimeout: time.Millisecond}, Handle: func(ctx context.Context, _ pgx.Tx, _ Message) error {
		calls.Add(1)
		<-ctx.Done()
		_, err := m.pool.Exec(context.WithoutCancel(ctx), `SELECT setval('refusals', 1, false)`)
		return errors.Join(err, ctx.Err())
	}})
	waitCalls(t, &calls, 1)
	m.must(old.stop())
	m.expectNoCrash(m.serve(Service{}), 1)
}

// A request for all retries that waited for one handler's note would keep those of other handlers locked meanwhile.
func TestAskRetryAllSkipsNotesInWork(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openWithSuspects(t, 1)
	m.exec(`INSERT INTO inbox_dead SELECT $1, reason, 'S', 1, 's', '{}', '', reason, 1 FROM unnest($2::text[]) reason`,
		m.name, []string{"out of stock", inboxrow.NoteMark + "of a crash"})
	handle, calls, release := hanging(t)
	defer release()
	m.start(Config{Handle: handle})
	waitCalls(t, calls, 1)
	ctx, cancel := context.WithTimeout(t.Context(), sandbox.Stretch(limit))
	defer cancel()
	if asked, err := AskRetryAll(ctx, m.pool, m.name, nil); err != nil || asked != 2 {
		t.Errorf("%d requests, want those of the dead letter and the abandoned note; error %v", asked, err)
	}
}
