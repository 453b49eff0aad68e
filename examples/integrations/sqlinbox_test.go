package integrations

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/relay/relay/inbox"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/pipeline"
	"github.com/relay/relay/relaytest"
)

// serversWithNumberedOrders lets a test use short numbers as the ids of both events and orders.
func serversWithNumberedOrders(t *testing.T) (*pgxpool.Pool, pipeline.Config) {
	t.Helper()
	db, config := servers(t)
	_, err := db.Exec(t.Context(), `ALTER TABLE shipments ALTER order_id TYPE bigint USING NULL`)
	check(t, err)
	return db, config
}

// consumeOrders stores the events of the orders 0 to n-1, and runs a service until it has recorded them all.
func consumeOrders(t *testing.T, n int, service func(context.Context, jetstream.Consumer, pipeline.Config) error) *pgxpool.Pool {
	t.Helper()
	db, config := serversWithNumberedOrders(t)
	nc, err := nats.Connect(config.NATS.URL)
	check(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	check(t, err)
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "OUTBOX", Subjects: []string{"outbox.>"}})
	check(t, err)
	defer func() { check(t, js.DeleteStream(t.Context(), "OUTBOX")) }()
	for i := range n {
		id := fmt.Sprint(i)
		header := nats.Header{outbox.HeaderMsgID: {id}, outbox.HeaderAggregateID: {"order-" + id}}
		_, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: "outbox.order.placed", Header: header})
		check(t, err)
	}
	consumer, err := stream.CreateConsumer(t.Context(), inbox.ConsumerConfig("shipping"))
	check(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		if err := service(ctx, consumer, config); err != nil {
			t.Error(err)
		}
	})
	sandbox.WaitFor(t, time.Minute, "all events are recorded", func() (bool, error) { return count(t, db, "processed_events") == n, nil })
	return db
}

// committedWithClaims counts the shipments that the transaction of their event's claim has written.
const committedWithClaims = `shipments s JOIN processed_events p ON p.event_id = s.order_id::text AND p.xmin = s.xmin`

func openSQL(t *testing.T, url string) *sql.DB {
	t.Helper()
	pool, err := sql.Open("pgx", url)
	if err != nil {
		t.Error(err)
	}
	return pool
}

func TestGORMCommitsWithTheClaim(t *testing.T) {
	const events = 300
	for _, prepare := range []bool{false, true} {
		db := consumeOrders(t, events, func(ctx context.Context, _ jetstream.Consumer, config pipeline.Config) error {
			pool := openSQL(t, config.DatabaseURL)
			defer pool.Close()
			orm, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), &gorm.Config{PrepareStmt: prepare})
			if err != nil {
				return err
			}
			err = ConsumeWithGORM(ctx, config.NATS.URL, orm)
			if n := pool.Stats().MaxIdleClosed; n > 4 { // the background tasks can coincide with all workers
				t.Errorf("the pool has closed %d connections that it needed again", n)
			}
			return err
		})
		if all, together := count(t, db, "shipments"), count(t, db, committedWithClaims); all != events || together != events {
			t.Errorf("PrepareStmt %t: %d shipments, %d with their claims", prepare, all, together)
		}
	}
}

// Besides Run and Serve, these are the functions that take an inbox.DB.
func TestSQLInboxWithEveryFunction(t *testing.T) {
	ctx := t.Context()
	db, config := serversWithNumberedOrders(t)
	pool := openSQL(t, config.DatabaseURL)
	defer pool.Close()
	adapter := SQLInbox{pool}
	ship := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		_, err := SQLTx(tx).ExecContext(ctx, `INSERT INTO shipments VALUES ($1)`, m.ID)
		return err
	}
	_, err := db.Exec(ctx, `INSERT INTO processed_events SELECT 'shipping', n, now() - interval '1 day' FROM generate_series(1, 5) n;
		INSERT INTO inbox_dead SELECT 'shipping', n, 'S', n, 'x', '{}', '', 'failed', 20 FROM generate_series(1, 2) n`)
	check(t, err)

	check(t, inbox.AskRetry(ctx, adapter, "shipping", "1"))
	if e, err := inbox.FindDead(ctx, adapter, "shipping", "1"); err != nil || !e.Asked {
		t.Errorf("FindDead: %+v, %v", e, err)
	}
	if n, err := inbox.AskRetryAll(ctx, adapter, "shipping", nil); err != nil || n != 2 {
		t.Errorf("AskRetryAll: %d, %v", n, err)
	}
	if dead, err := inbox.Dead(ctx, adapter, "shipping", 10); err != nil || len(dead) != 2 {
		t.Errorf("Dead: %+v, %v", dead, err)
	}
	check(t, inbox.Retry(ctx, adapter, "shipping", "1", ship))
	check(t, inbox.Discard(ctx, adapter, "shipping", "2"))
	relaytest.DeliverTwice(t, adapter, ship, inbox.Message{ID: "6"})
	if shipped, dead := count(t, db, "shipments"), count(t, db, "inbox_dead"); shipped != 2 || dead != 0 {
		t.Errorf("%d shipments, %d dead letters", shipped, dead)
	}

	nc, err := nats.Connect(config.NATS.URL)
	check(t, err)
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(time.Minute))
	check(t, err)
	stream, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: sandbox.Name(t), MaxAge: time.Hour})
	check(t, err)
	consumer, err := stream.CreateConsumer(ctx, inbox.ConsumerConfig("shipping"))
	check(t, err)
	_, err = inbox.Prune(ctx, inbox.PruneConfig{Stream: stream, Consumer: consumer, DB: adapter, Name: "shipping", OlderThan: 2 * time.Hour})
	check(t, err)
	if n := count(t, db, "processed_events WHERE event_id > '2'"); n != 0 {
		t.Errorf("Prune has left %d ids", n)
	}
	if stats := pool.Stats(); stats.InUse > 0 || stats.OpenConnections != 1 {
		t.Errorf("one connection should have served all calls: %+v", stats)
	}
}

// Each handler writes and then misbehaves in its own way. No write stays without its claim, and no connection is lost to the pool.
func TestSQLInboxFailures(t *testing.T) {
	const events = 8
	handle := func(ctx context.Context, tx pgx.Tx, m inbox.Message) error {
		own := SQLTx(tx)
		if _, err := own.ExecContext(ctx, `INSERT INTO shipments VALUES ($1)`, m.ID); err != nil {
			return err
		}
		switch m.ID {
		case "1":
			return errors.New("out of stock")
		case "2":
			panic("out of range")
		case "3":
			_, _ = own.ExecContext(ctx, `SELECT 1 / 0`) // ignored, so the commit has to notice
		case "4":
			_, err := own.ExecContext(ctx, `SELECT pg_terminate_backend(pg_backend_pid())`)
			return err
		case "5":
			return own.Rollback()
		case "6":
			return own.Commit()
		}
		return nil
	}
	for _, batch := range []int{1, events} {
		db := consumeOrders(t, events, func(ctx context.Context, consumer jetstream.Consumer, config pipeline.Config) error {
			pool := openSQL(t, config.DatabaseURL)
			defer pool.Close()
			err := inbox.Run(ctx, inbox.Config{
				Consumer: consumer, DB: SQLInbox{pool}, Name: "shipping", Handle: handle, Batch: batch, Attempts: 2, Log: sandbox.Logger(t),
			})
			if n := pool.Stats().InUse; n > 0 {
				t.Errorf("%d connections are still in use", n)
			}
			return err
		})
		all, together := count(t, db, "shipments"), count(t, db, committedWithClaims+` WHERE order_id IN (0, 6, 7)`)
		if dead := count(t, db, "inbox_dead"); all != 3 || together != 3 || dead != 5 {
			t.Errorf("Batch %d: %d shipments, %d with their claims, %d dead letters", batch, all, together, dead)
		}
	}
}
