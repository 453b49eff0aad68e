package inbox

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

// effects is effect for a batch.
func effects(ctx context.Context, tx pgx.Tx, batch []Message) error {
	var ids, aggregates []string
	for _, m := range batch {
		ids, aggregates = append(ids, m.ID), append(aggregates, m.AggregateID)
	}
	_, err := tx.Exec(ctx, `INSERT INTO effects (event_id, aggregate_id, sequence) SELECT *, 0 FROM unnest($1::text[], $2::text[])`, ids, aggregates)
	return err
}

// A batch is halved until its bad event is alone. The others have their effects once and in order, and duplicates none.
func TestHandleBatch(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	const events, aggregates = 200, 4
	var calls atomic.Int64
	all := make(chan struct{})
	m.start(Config{Concurrency: 1, Attempts: 2, HandleBatch: func(ctx context.Context, tx pgx.Tx, batch []Message) error {
		<-all
		calls.Add(1)
		if slices.ContainsFunc(batch, func(m Message) bool { return m.ID == "bad" }) {
			return errors.New("out of stock")
		}
		return effects(ctx, tx, batch)
	}})
	for i := range events {
		if m.publishNumbered(i, aggregates); i == events/2 {
			m.publish("bad", "a1", 0)
			m.publishAgain("e99", "a3", 25)
		}
	}
	close(all)
	m.expect(events, aggregates)
	if dead := m.dead(); len(dead) != 1 || dead[0].ID != "bad" || dead[0].Attempts != 2 || calls.Load() > events/4 {
		t.Errorf("%d calls, dead: %+v", calls.Load(), dead)
	}
}

func TestBatchNamesADeadlock(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	all := make(chan struct{})
	r := m.start(Config{Concurrency: 1, HandleBatch: func(ctx context.Context, tx pgx.Tx, batch []Message) error {
		if <-all; len(batch) > 1 {
			_, err := tx.Exec(ctx, `DO $$ BEGIN RAISE deadlock_detected; END $$`)
			return err
		}
		return effects(ctx, tx, batch)
	}})
	m.publishMany(20, 2)
	close(all)
	m.expect(20, 2)
	r.log.wait(t, `level=WARN msg="a batch was in a deadlock`)
}

// counted counts the requests on a connection.
type counted struct {
	net.Conn
	writes *atomic.Int64
}

func (c counted) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

// A numbered event takes three round trips: claim, the handler's statement, commit.
func TestRoundTrips(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, noRedelivery)
	var writes atomic.Int64
	m.configure = func(c *pgxpool.Config) {
		c.MaxConns = 1
		c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return counted{conn, &writes}, err
		}
	}
	m.publishMany(21, 1)
	var mu sync.Mutex
	var trips []int64
	m.start(Config{Timeout: limit, Observe: func(Message, Outcome) {
		mu.Lock()
		defer mu.Unlock()
		trips = append(trips, writes.Swap(0))
	}})
	m.expect(21, 1)
	mu.Lock()
	defer mu.Unlock()
	if slices.Min(trips[1:]) != 3 { // statements are prepared once, and the tables are polled
		t.Errorf("round trips: %v", trips)
	}
}

// The handler's transaction does all that one of pgx does, and nothing after its end.
func TestHandlersTransaction(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t)
	m.publishMany(2, 1)
	kept := make(chan pgx.Tx, 2)
	r := m.start(Config{Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if kept <- tx; msg.ID == "e0" {
			_, err := tx.CopyFrom(ctx, pgx.Identifier{"effects"}, []string{"event_id", "aggregate_id", "sequence"}, pgx.CopyFromRows([][]any{{"e0", "a0", 1}}))
			return err
		}
		_ = pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return errors.Join(effect(ctx, tx, msg), errors.New("undone")) })
		objects := tx.LargeObjects()
		_, err := objects.Create(ctx, 0)
		return errors.Join(err, pgx.BeginFunc(ctx, tx, func(tx pgx.Tx) error { return effect(ctx, tx, msg) }))
	}})
	m.expect(2, 1)
	m.untilRows("pg_largeobject_metadata", 1)
	m.must(r.stop())
	for range 2 {
		tx := <-kept
		_, exec := tx.Exec(t.Context(), `SELECT`)
		_, nested := tx.Begin(t.Context())
		for _, err := range []error{exec, nested, tx.QueryRow(t.Context(), `SELECT`).Scan(), tx.Commit(t.Context())} {
			if !errors.Is(err, pgx.ErrTxClosed) {
				t.Errorf("after the commit: %v", err)
			}
		}
	}
}

// tenant is a DB that does more than begin.
type tenant struct{ *pgxpool.Pool }

func (db tenant) Begin(ctx context.Context) (pgx.Tx, error) {
	return db.BeginTx(ctx, pgx.TxOptions{BeginQuery: `BEGIN; SET LOCAL app.tenant = 'a0'`})
}

func TestRunUsesTheBeginOfItsDB(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	m.publishMany(3, 1)
	consumer, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	ctx, stop := context.WithCancel(m.consumerContext())
	ended := make(chan error, 1)
	go func() {
		ended <- Run(ctx, Config{Consumer: consumer, DB: tenant{m.pool}, Name: m.name, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
			_, err := tx.Exec(ctx, `INSERT INTO effects (event_id, aggregate_id, sequence) VALUES ($1, current_setting('app.tenant'), 0)`, msg.ID)
			return err
		}})
	}()
	m.expect(3, 1)
	stop()
	m.must(<-ended)
}
