package inbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/consumer/inboxdb"
	"github.com/relay/relay/internal/sandbox"
)

// The ids of events say who is to commit their transactions.
const (
	inboxCommits   = "the inbox commits"
	handlerCommits = "the handler commits"
)

// faultless returns a handler that runs a statement, gives the event its effect, and commits if the event's id says so.
func faultless(statement string) func(context.Context, pgx.Tx, Message) error {
	return func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if _, err := tx.Exec(ctx, statement); err != nil {
			return err
		}
		if err := effect(ctx, tx, msg); err != nil {
			return err
		}
		if strings.HasPrefix(msg.ID, handlerCommits) {
			return tx.Commit(ctx)
		}
		return nil
	}
}

// expectOnce fails the test unless exactly these events have had one effect each, and none is dead.
func (m *consumerWorld) expectOnce(ids ...string) {
	m.t.Helper()
	if got := slices.Sorted(slices.Values(m.effects(""))); !slices.Equal(got, slices.Sorted(slices.Values(ids))) {
		m.t.Errorf("the effects are %q, want %q", got, ids)
	}
	for _, dead := range m.dead() {
		m.t.Errorf("%q is dead: %s", dead.ID, dead.Reason)
	}
}

// PgBouncer reports a lost server with a SQLSTATE of its own. The commits wait for a synchronous standby that does not
// exist, so they have succeeded when their backends are terminated.
func TestCommitLosesItsServerBehindPgBouncer(t *testing.T) {
	t.Parallel()
	ids := []string{inboxCommits, handlerCommits}
	handle := faultless(`SET LOCAL synchronous_commit = on`)
	bury := func(m *consumerWorld) {
		for _, id := range ids {
			m.exec(`INSERT INTO inbox_dead VALUES ($1, $2, 'S', 1, 's', '{}', '', 'out of stock', 1)`, m.name, id)
		}
	}
	retry := func(m *consumerWorld, db DB, id string) {
		if err := Retry(m.t.Context(), db, m.name, id, handle); inboxdb.SQLState(err) != "08P01" {
			m.t.Errorf("%s: Retry returns %v, want the pooler's error", id, err)
		}
	}
	// Each of these returns when the inbox has dealt with both errors.
	for name, work := range map[string]func(m *consumerWorld, url string){
		"delivery": func(m *consumerWorld, url string) {
			for _, id := range ids {
				m.publish(id, "", 0)
			}
			m.deploy(Service{DatabaseURL: url, Handle: handle})
			m.settled()
		},
		"requested retry": func(m *consumerWorld, url string) {
			bury(m)
			_, err := AskRetryAll(m.t.Context(), m.pool, m.name, nil)
			m.must(err)
			r := m.deploy(Service{DatabaseURL: url, Handle: handle, Config: Config{Observe: func(msg Message, outcome Outcome) {
				if outcome != Duplicate {
					m.t.Errorf("%s: the outcome is %s", msg.ID, outcome)
				}
			}}})
			m.untilRows("effects", len(ids))
			m.must(r.stop())
			if r.log.count("level=ERROR") > 0 {
				m.t.Error("the log reports a retry that has succeeded as a failure")
			}
		},
		"Retry with a pool": func(m *consumerWorld, url string) {
			bury(m)
			pool, err := pgxpool.New(m.t.Context(), url)
			m.must(err)
			defer pool.Close()
			for _, id := range ids {
				retry(m, pool, id)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name != "delivery" {
				sandbox.Raced(t)
			}
			m := openConsumerWorld(t)
			m.moveTo(sandbox.PostgresConfig{
				Settings: map[string]string{"synchronous_standby_names": "absent", "synchronous_commit": "local"},
			})
			m.keepSignalling(`pg_terminate_backend`, `wait_event = 'SyncRep'`)
			work(m, sandbox.Pooled(t, m.url)+"&default_query_exec_mode=cache_describe")
			m.expectOnce(ids...)
		})
	}
}

// keepSignalling calls a function for each backend of pg_stat_activity that meets a condition, until the test ends.
func (m *consumerWorld) keepSignalling(function, condition string) {
	statement := fmt.Sprintf(`SELECT %s(pid) FROM pg_stat_activity WHERE %s`, function, condition)
	var signaller sync.WaitGroup
	m.t.Cleanup(signaller.Wait)
	signaller.Go(func() {
		for wait(m.t.Context().Done(), serverFirstPause/5) {
			if _, err := m.pool.Exec(m.t.Context(), statement); err != nil && m.t.Context().Err() == nil {
				m.t.Error(err)
			}
		}
	})
}

// slowDisk returns the settings of a server whose commits can be delayed beyond their point of no return. PostgreSQL
// holds a cancel request back during a commit, and raises it as an ordinary error when it logs the slow statement.
func slowDisk() sandbox.PostgresConfig {
	return sandbox.PostgresConfig{
		Settings: map[string]string{"fsync": "on", "commit_siblings": "0", "log_min_duration_statement": "1"},
	}
}

const delayCommit = `SET LOCAL commit_delay = 100000`

func TestCancelledCommitHasSucceeded(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, noRedelivery)
	m.moveTo(slowDisk())
	m.keepSignalling(`pg_cancel_backend`, `state = 'active' AND query = 'commit' AND clock_timestamp() > query_start + '20 ms'`)

	// Not every cancel request meets its commit. One that does makes the next attempt find a duplicate.
	var met atomic.Bool
	m.direct = true
	m.start(Config{Handle: faultless(delayCommit), Observe: func(_ Message, outcome Outcome) {
		if outcome == Duplicate || outcome == DeadLettered {
			met.Store(true)
		}
	}})
	var ids []string
	for _, who := range []string{inboxCommits, handlerCommits} {
		met.Store(false)
		sandbox.WaitFor(t, limit, "a commit is cancelled too late", func() (bool, error) {
			id := fmt.Sprint(who, " ", len(ids))
			ids = append(ids, id)
			m.publish(id, "", 0)
			m.settled()
			return met.Load(), nil
		})
	}

	// A single connection outlives that error, so Retry can ask the database on it.
	conn, err := pgx.Connect(t.Context(), m.url)
	m.must(err)
	defer conn.Close(t.Context())
	sandbox.WaitFor(t, limit, "the commit of a retry is cancelled too late", func() (bool, error) {
		id := fmt.Sprint(handlerCommits, " ", len(ids))
		ids = append(ids, id)
		m.exec(`INSERT INTO inbox_dead VALUES ($1, $2, 'S', 1, 's', '{}', '', 'out of stock', 1)`, m.name, id)
		for {
			err := Retry(t.Context(), conn, m.name, id, faultless(delayCommit))
			if err == nil || slices.Contains(m.effects(""), id) {
				return err != nil, nil
			}
			if inboxdb.SQLState(err) != "57014" { // a cancel request that came in time has rolled the retry back
				return false, err
			}
		}
	})
	m.expectOnce(ids...)
}

// A commit that the database refuses every time is in doubt every time, and still uses up the attempts.
func TestCommitThatAlwaysFailsEndsInADeadLetter(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.exec(`CREATE TABLE keys (k int UNIQUE INITIALLY DEFERRED)`)
	m.publish(inboxCommits, "", 0)
	m.publish(handlerCommits, "", 0)
	m.start(Config{Attempts: 3, Handle: faultless(`INSERT INTO keys VALUES (1), (1)`)})
	m.settled()
	dead := m.dead()
	if len(dead) != 2 || len(m.effects("")) > 0 {
		t.Fatalf("effects of %q, dead: %+v", m.effects(""), dead)
	}
	for _, d := range dead {
		if d.Attempts != 3 || !strings.Contains(d.Reason, "23505") || strings.Contains(d.Reason, "has committed") {
			t.Errorf("%q is dead after %d attempts: %s", d.ID, d.Attempts, d.Reason)
		}
	}
}

// If the last attempt has committed after all, nothing is set aside, and the log must not say otherwise.
func TestLastAttemptHasCommitted(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	m.publish("e0", "", 0)
	r := m.deploy(Service{Config: Config{DB: losesAnswers{m.pool}, Attempts: 1}, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		tx.(*unansweredTx).lose = true //nolint:forcetypeassert // a transaction of the program's own type is passed on
		return effect(ctx, tx, msg)
	}})
	m.settled()
	m.must(r.stop())
	m.expectOnce("e0")
	if r.log.count("it is in inbox_dead") > 0 {
		t.Error("the log reports a dead letter")
	}
}

// losesAnswers is a DB whose commits can succeed and report an error.
type losesAnswers struct{ DB }

func (db losesAnswers) Begin(ctx context.Context) (pgx.Tx, error) {
	tx, err := db.DB.Begin(ctx)
	return &unansweredTx{Tx: tx}, err
}

type unansweredTx struct {
	pgx.Tx
	lose bool
}

func (tx *unansweredTx) Commit(ctx context.Context) error {
	if err := tx.Tx.Commit(ctx); err != nil || !tx.lose {
		return err
	}
	return errors.New("the answer is lost")
}
