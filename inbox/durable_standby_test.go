package inbox

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

const waitingCommits = `FROM pg_stat_activity WHERE wait_event = 'SyncRep'`

// openWithAbsentStandby returns a world whose own commits are visible without reaching the standby, like those whose
// wait was interrupted. The commits of url wait for ever, and its role may not update processed_events.
func openWithAbsentStandby(t *testing.T) (m *consumerWorld, url string) {
	t.Helper()
	m = openConsumerWorld(t)
	m.moveTo(sandbox.PostgresConfig{
		Settings: map[string]string{"synchronous_standby_names": "absent", "synchronous_commit": "local"},
	})
	m.exec(`GRANT ALL ON effects, inbox_sequences, inbox_dead, inbox_held TO PUBLIC`)
	return m, m.asRole(`SELECT, INSERT ON processed_events`) + "&synchronous_commit=on"
}

// waitsForStandby calls work, and reports whether one of its commits has waited. It ends each such wait.
func (m *consumerWorld) waitsForStandby(work func() error) (waited bool) {
	m.t.Helper()
	result := make(chan error, 1)
	go func() { result <- work() }()
	sandbox.WaitFor(m.t, limit, "the work returns", func() (bool, error) {
		cancelled, err := m.pool.Exec(m.t.Context(), `SELECT pg_cancel_backend(pid) `+waitingCommits)
		waited = waited || cancelled.RowsAffected() > 0
		return len(result) > 0, err
	})
	m.must(<-result)
	return waited
}

// I16: these are all the steps after which an event is acked for the row of another transaction.
func TestAckFollowsACommitThatWaitsForTheStandby(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	m, url := openWithAbsentStandby(t)
	pool := m.poolOf(url)
	processed := m.events(2, 2)
	m.must(m.heldServer(Config{}).process(ctx, processed))
	held := m.event(2, 3)
	m.insertHeld(held)
	w := m.heldServer(Config{DB: pool, Handle: func(ctx context.Context, tx pgx.Tx, _ Message) error {
		_, err := tx.Exec(ctx, `SET LOCAL synchronous_commit = local; COMMIT`)
		return err
	}})
	successor := m.session(Config{DB: pool})
	takeOver := func(events ...*delivery) error {
		_, err := successor.recorded(ctx, events)
		return err
	}
	for name, step := range map[string]func() error{
		"a duplicate":                     func() error { return w.process(ctx, processed[:1]) },
		"a batch of duplicates":           func() error { return w.process(ctx, processed) },
		"a handler's own commit":          func() error { return w.process(ctx, []*delivery{m.event(3, 4)}) },
		"a takeover of a processed event": func() error { return takeOver(processed...) },
		"a takeover of a held event":      func() error { return takeOver(held) },
		"Once":                            func() error { return commitDuplicate(ctx, pool, m.name) },
		"OnceSQL":                         func() error { return commitDuplicateSQL(ctx, url, m.name) },
		"a dead letter with a claim": func() error {
			_, err := w.bury(ctx, processed[0], ErrPermanent)
			return err
		},
		"an event that is held already": func() error {
			w.lanes.put(held)
			w.hold(ctx, w.lanes.take(1)[0], 0)
			return nil
		},
	} {
		if !m.waitsForStandby(step) {
			t.Errorf("I16: %s does not wait for the standby", name)
		}
	}
}

// commitDuplicate calls Once for e0, which must be processed.
func commitDuplicate(ctx context.Context, db DB, consumer string) error {
	return pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		_, err := Once(ctx, tx, consumer, "e0", nil)
		return err
	})
}

func commitDuplicateSQL(ctx context.Context, url, consumer string) error {
	db, err := sql.Open("pgx", url)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	_, err = OnceSQL(ctx, tx, consumer, "e0", nil)
	return errors.Join(err, tx.Commit())
}

func TestDuplicateWritesNothingWithoutAStandby(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.exec(claim, m.name, "e0")
	tx := m.openTransaction(`SELECT`)
	_, err := Once(t.Context(), tx, m.name, "e0", nil)
	m.must(err)
	m.execIn(tx, `DO $$BEGIN ASSERT pg_current_xact_id_if_assigned() IS NULL, 'the duplicate has written'; END$$`)
}

func TestDuplicatePassesIfItsRoleCannotWriteWAL(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m, url := openWithAbsentStandby(t)
	m.exec(claim, m.name, "e0")
	var functions string // their arguments differ between the major versions
	const query = `SELECT string_agg(oid::regprocedure::text, ',') FROM pg_proc WHERE proname = 'pg_logical_emit_message'`
	m.must(m.pool.QueryRow(t.Context(), query).Scan(&functions))
	for _, object := range []string{"FUNCTION " + functions, "LANGUAGE plpgsql"} {
		m.exec(`REVOKE ALL ON ` + object + ` FROM PUBLIC`)
		m.must(commitDuplicate(t.Context(), m.poolOf(url), m.name))
		m.must(commitDuplicateSQL(t.Context(), url, m.name))
	}
}

// I16: with this pool, a stop cancels the commit and keeps the connection, so PostgreSQL reports success.
func TestCommitThatAStopCancelsIsNoSuccess(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	m, url := openWithAbsentStandby(t)
	config, err := pgxpool.ParseConfig(url)
	m.must(err)
	config.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: time.Hour}
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	m.must(err)
	t.Cleanup(pool.Close)
	w := m.heldServer(Config{DB: pool})
	stop := inBackground(t, func(ctx context.Context) { err = w.process(ctx, m.events(2, 2)) })
	m.until(`EXISTS (SELECT ` + waitingCommits + `)`)
	stop()
	if err == nil {
		t.Error("I16: the batch would be acked, although no standby has it")
	}
}

// I16: while the standby is away, the waits of the service's commits are ended. Then that standby is promoted.
func TestPromotionOfAnAbsentStandbyLosesNoEffect(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	ctx := t.Context()
	m := openConsumerWorld(t, quick, func(c *jetstream.ConsumerConfig) { c.AckWait = 2 * time.Second })
	m.keepProductionLimits()
	m.removeNeighbours()
	primary, err := sandbox.StartPostgres(ctx, sandbox.PostgresConfig{})
	m.must(err)
	t.Cleanup(func() { _ = primary.Close() })
	m.url = primary.URL("postgres")
	m.pool = m.poolOf(m.url)
	m.exec(`CREATE TABLE effects (n serial, event_id text, aggregate_id text, sequence bigint)`)
	standby, err := primary.StartStandby(ctx)
	m.must(err)
	t.Cleanup(func() { _ = standby.Close() })
	m.must(primary.Set(ctx, "synchronous_standby_names", "walreceiver"))
	m.until(`EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')`)
	m.serve(Service{DatabaseURL: strings.Replace(m.url, primary.Addr(), primary.Addr()+","+standby.Addr(), 1)})
	m.publishNumbered(0, 1)
	m.expect(1, 1)

	m.must(standby.Stop(ctx, sandbox.Fast))
	m.publishNumbered(1, 1)
	m.publishNumbered(2, 1)
	for range 3 {
		sandbox.WaitFor(t, limit, "a waiting commit is ended, or all events are acked", func() (bool, error) {
			consumer, err := m.stream.Consumer(ctx, m.name)
			m.must(err)
			terminated, err := m.pool.Exec(ctx, `SELECT pg_terminate_backend(pid, 60000) `+waitingCommits)
			return terminated.RowsAffected() > 0 || consumer.CachedInfo().AckFloor.Stream == 3, err
		})
	}
	m.must(primary.Stop(ctx, sandbox.Immediate))
	m.must(standby.Start(ctx))
	m.must(standby.TakeOver(ctx))
	m.pool = m.poolOf(standby.URL("postgres"))
	m.expect(3, 1)
}
