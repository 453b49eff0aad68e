package inbox

import (
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
)

func quickAcks(c *jetstream.ConsumerConfig) { c.AckWait = time.Second }

// hanging returns a handler that waits after its effect until it is released, and the number of its calls.
func hanging(t *testing.T) (handle func(context.Context, pgx.Tx, Message) error, calls *atomic.Int64, release func()) {
	t.Helper()
	calls, released := &atomic.Int64{}, make(chan struct{})
	return func(ctx context.Context, tx pgx.Tx, msg Message) error {
		err := effect(ctx, tx, msg)
		calls.Add(1)
		select {
		case <-released:
		case <-t.Context().Done():
		}
		return err
	}, calls, sync.OnceFunc(func() { close(released) })
}

func waitCalls(t testing.TB, calls *atomic.Int64, n int64) {
	t.Helper()
	sandbox.WaitFor(t, limit, "the handlers have begun", func() (bool, error) { return calls.Load() >= n, nil })
}

// The successor of a frozen replica ends its transactions, though all of its own connections wait for them. The events
// are not to blame for that.
func TestRunEvictsAFrozenReplica(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, quick, quickAcks)
	m.keepProductionLimits()
	m.oldTables()
	m.configure = func(c *pgxpool.Config) { c.MaxConns = 2 }
	handle, calls, release := hanging(t)
	frozen := m.start(Config{Concurrency: 2, Attempts: 1, Handle: handle})
	m.publishMany(6, 2)
	waitCalls(t, calls, 2)
	m.natsProxy.Freeze()
	m.direct = true
	next := m.start(Config{Concurrency: 2, EvictAfter: time.Millisecond})
	m.expect(6, 2)
	next.log.wait(t, "ended the open transactions")
	next.log.wait(t, "the pool has no more connections than Concurrency")
	m.natsProxy.Thaw()
	release()
	m.must(frozen.stop())
	if m.expect(6, 2); strings.Contains(frozen.log.String(), "failed for good") {
		t.Error("the ended transactions count as failures")
	}
}

// The replica that has the pin keeps its transactions, however impatient a standby is.
func TestRunKeepsALiveHandler(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	handle, calls, release := hanging(t)
	m.start(Config{Handle: handle, EvictAfter: time.Millisecond})
	m.publishMany(1, 1)
	waitCalls(t, calls, 1)
	m.start(Config{Handle: handle, EvictAfter: time.Millisecond})
	m.until(`EXISTS (SELECT FROM pg_stat_activity
		WHERE datname = current_database() AND state = 'idle in transaction' AND state_change < now() - interval '2.5 s')`)
	release()
	if m.expect(1, 1); calls.Load() != 1 {
		t.Errorf("%d calls", calls.Load())
	}
}

// Timeout ends the handler's context, and then the transaction of a handler that ignores it.
func TestRunTimeout(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, noRedelivery)
	deaf, calls, release := hanging(t)
	m.start(Config{Timeout: 200 * time.Millisecond, Attempts: 1, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
		if msg.ID == "e1" {
			return deaf(ctx, tx, msg)
		}
		<-ctx.Done()
		return ctx.Err()
	}})
	m.publishMany(2, 2)
	waitCalls(t, calls, 1)
	m.untilRows(DeadTable, 1)
	m.until(`NOT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction')`)
	release()
	m.settled()
	if dead := m.dead(); len(dead) != 2 || !strings.Contains(dead[0].Reason, "deadline exceeded") || len(m.effects("")) > 0 {
		t.Errorf("effects of %v, dead: %+v", m.effects(""), dead)
	}
}

// With Stream, a stopping replica hands over without waiting for its pin, an ack deadline, or its slow handler.
func TestRunHandsOver(t *testing.T) {
	t.Parallel()
	m := openConsumerWorld(t, noRedelivery)
	handle, calls, release := hanging(t)
	first := m.start(Config{Stream: m.stream, Concurrency: 1, StopTimeout: time.Hour, Handle: handle})
	m.publishMany(4, 2)
	waitCalls(t, calls, 1)
	m.start(Config{Stream: m.stream})
	stopped := make(chan error, 1)
	go func() { stopped <- first.stop() }()
	m.untilRows("effects", 2)
	if got := m.effects(""); !slices.Equal(got, []string{"e1", "e3"}) {
		t.Errorf("effects of %v", got)
	}
	release()
	m.must(<-stopped)
	m.expect(4, 2)
}

// Two sources can have the same names of stream and consumer. Neither takes the other for a replica that it has
// replaced, whether they share the tables or not. Transactions of version 0.4.0 have only the mark with the names.
func TestRunEvictsNoOtherSource(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t, quickAcks)
	m.exec(`CREATE SCHEMA tenant; SET LOCAL search_path = tenant;` + DDL())
	info, err := m.stream.Consumer(t.Context(), m.name)
	m.must(err)
	scope, identity := scopeOf("consumer", m.name, m.name), identityOf(info.CachedInfo())
	const oldMark = `SELECT pg_advisory_xact_lock_shared($1::int, $2::int)`
	open := func(table, mark string, args ...any) pgx.Tx {
		conn, err := pgx.Connect(t.Context(), m.url)
		m.must(err)
		t.Cleanup(func() { _ = conn.Close(context.WithoutCancel(t.Context())) })
		tx, err := conn.Begin(t.Context())
		m.must(err)
		_, err = tx.Exec(t.Context(), mark, args...)
		m.must(err)
		_, err = tx.Exec(t.Context(), `INSERT INTO `+table+` (consumer, event_id) VALUES ('other', pg_backend_pid())`)
		m.must(err)
		return tx
	}
	others := []pgx.Tx{
		open("processed_events", markTransaction, scope, identity^1, 1),
		open("tenant.processed_events", markTransaction, scope, identity^1, 2),
		open("tenant.processed_events", oldMark, scope, 3),
	}
	open("processed_events", markTransaction, scope, identity, 4)
	open("processed_events", oldMark, scope, 5)

	handle, _, release := hanging(t)
	r := m.start(Config{Handle: handle, EvictAfter: time.Millisecond})
	m.publishMany(1, 1)
	r.log.wait(t, "transactions=2")
	release()
	for i, tx := range others {
		if err := tx.Commit(t.Context()); err != nil {
			t.Errorf("transaction %d of another source: %v", i, err)
		}
	}
}
