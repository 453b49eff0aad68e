package inbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// I16: PostgreSQL crashes again and again under a service whose role has synchronous_commit = off. Each kind of record
// has a server to itself, because a commit that waits for the disk would also save the earlier ones of other kinds.
func TestCrashesLoseNothingWithAsynchronousCommits(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	crashes := 2
	if sandbox.FreshSeeds() { // the full run
		crashes = 20
	}
	for _, route := range []string{"direct", "PgBouncer"} {
		for _, table := range []string{"effects", HeldTable, DeadTable} {
			t.Run(route+"/"+table, func(t *testing.T) {
				t.Parallel()
				m := openCrashingWorld(t)
				url := m.asynchronousRole()
				if route == "PgBouncer" {
					url = sandbox.Pooled(t, url, "server_login_retry = 0") + "&default_query_exec_mode=cache_describe"
				}
				m.serveInto(table, url)
				for range crashes {
					m.crashUnderLoad()
				}
				m.settled()
				var rows, events int
				query := `SELECT count(*), count(DISTINCT event_id) FROM ` + table
				m.must(m.pool.QueryRow(t.Context(), query).Scan(&rows, &events))
				if rows != m.published || events != m.published {
					t.Errorf("I16: %d events are acked, and %s has %d of them in %d rows", m.published, table, events, rows)
				}
			})
		}
	}
}

const crashingAggregates = 20

// crashingWorld is a consumerWorld with a PostgreSQL of its own.
type crashingWorld struct {
	*consumerWorld
	pg        *sandbox.Postgres
	published int
	finished  atomic.Int64 // outcomes that an ack follows
}

func openCrashingWorld(t *testing.T) *crashingWorld {
	t.Helper()
	m := &crashingWorld{consumerWorld: openConsumerWorld(t)}
	m.keepProductionLimits()
	m.removeNeighbours()
	var err error
	// The delay keeps an asynchronous commit in memory until the crash.
	m.pg, err = sandbox.StartPostgres(t.Context(), sandbox.PostgresConfig{Settings: map[string]string{"wal_writer_delay": "10s"}})
	m.must(err)
	t.Cleanup(func() { _ = m.pg.Close() })
	m.url = m.pg.URL("postgres")
	m.pool = m.poolOf(m.url)
	m.exec(DDL() + `CREATE TABLE effects (event_id text, aggregate_id text, sequence bigint)`)
	return m
}

// asynchronousRole returns the database's URL for an ordinary role with synchronous_commit = off.
func (m *crashingWorld) asynchronousRole() string {
	m.exec(`CREATE ROLE shipping LOGIN PASSWORD 'secret'; GRANT ALL ON ALL TABLES IN SCHEMA public TO shipping;
		ALTER ROLE shipping SET synchronous_commit = off`)
	return m.asUser("shipping", "secret")
}

// serveInto starts a service whose events all end in one table.
func (m *crashingWorld) serveInto(table, url string) {
	s := Service{DatabaseURL: url, Config: Config{FirstPause: time.Millisecond}}
	s.Config.Observe = func(_ Message, outcome Outcome) {
		if outcome != Failed {
			m.finished.Add(1)
		}
	}
	switch table {
	case HeldTable:
		s.Config.Hold = true
		for a := range crashingAggregates {
			first := m.event(a, crashingAggregates)
			first.ID = fmt.Sprint("dead", a)
			m.insertDead(first, "out of stock")
		}
	case DeadTable:
		s.Config.Attempts = 1
		s.Handle = func(context.Context, pgx.Tx, Message) error { return errors.New("out of stock") }
	}
	m.serve(s)
}

// crashUnderLoad waits until the service has finished part of a burst of events. It crashes PostgreSQL right after a
// second burst, and starts it again.
func (m *crashingWorld) crashUnderLoad() {
	m.t.Helper()
	burst := func() {
		for range 5 * crashingAggregates {
			m.publish(fmt.Sprint("e", m.published), fmt.Sprint("a", m.published%crashingAggregates), 0)
			m.published++
		}
	}
	enough := m.finished.Load() + 2*crashingAggregates
	burst()
	sandbox.WaitFor(m.t, limit, "the service works", func() (bool, error) { return m.finished.Load() >= enough, nil })
	burst()
	m.must(m.pg.Stop(m.t.Context(), sandbox.Immediate))
	m.must(m.pg.Start(m.t.Context()))
	m.pool.Reset()
}

// I16: a deferred trigger shows the setting with which each kind of record is committed.
func TestAckFollowsACommitThatWaitsForTheDisk(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"a pool of pgx", "another DB"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "a pool of pgx")
			m := openConsumerWorld(t)
			m.exec(`CREATE TABLE commits (event_id text); CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
				INSERT INTO commits VALUES (NEW.event_id || '=' || current_setting('synchronous_commit')); RETURN NULL; END $$`)
			for _, table := range []string{"effects", HeldTable, DeadTable} {
				m.exec(`CREATE CONSTRAINT TRIGGER note AFTER INSERT ON ` + table + ` INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()`)
			}
			m.url += "&synchronous_commit=off"
			m.hidesPool = kind == "another DB"
			for _, id := range []string{"cache", "effect", "dead", "held"} {
				m.publish(id, "a", 0)
			}
			r := m.start(Config{Hold: true, Attempts: 1, Batch: 1, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
				if msg.ID == "cache" { // the handler's own choice stands
					if _, err := tx.Exec(ctx, `SET LOCAL synchronous_commit = off`); err != nil {
						return err
					}
				}
				return failing(set(), "dead")(ctx, tx, msg)
			}})
			m.settled()
			if got, want := m.idsIn("commits"), "cache=off dead=local effect=local held=local"; got != want {
				t.Errorf("I16: the commits had the settings %s, want %s", got, want)
			}
			if lines := strings.Count(r.log.String(), "synchronous_commit is off"); lines != 1 {
				t.Errorf("%d lines of the log name the setting, want 1", lines)
			}
		})
	}
}
