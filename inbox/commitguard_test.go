package inbox

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
)

// However a handler ends its transaction, each event has its effect once and in order.
func TestHandlerThatEndsItsTransaction(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	statement := func(sql string) func(context.Context, pgx.Tx) error {
		return func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, sql)
			return err
		}
	}
	commit := func(ctx context.Context, tx pgx.Tx) error { return tx.Commit(ctx) }
	for name, c := range map[string]struct {
		batch int
		end   func(context.Context, pgx.Tx) error
	}{
		"Commit, one at a time": {1, commit},
		"Commit":                {10, commit},
		"Commit after a savepoint": {10, func(ctx context.Context, tx pgx.Tx) error {
			return errors.Join(pgx.BeginFunc(ctx, tx, func(pgx.Tx) error { return nil }), tx.Commit(ctx))
		}},
		"a statement": {10, statement("COMMIT")},
		"a statement whose error is ignored": {10, func(ctx context.Context, tx pgx.Tx) error {
			_ = statement("COMMIT")(ctx, tx)
			return nil
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := openConsumerWorld(t)
			m.publishMany(20, 2)
			m.redeliver(20, 1) // so that all are there before the first batch
			r := m.start(Config{Batch: c.batch, Handle: func(ctx context.Context, tx pgx.Tx, msg Message) error {
				if err := effect(ctx, tx, msg); err != nil {
					return err
				}
				return c.end(ctx, tx)
			}})
			m.expect(20, 2)
			if c.batch > 1 {
				r.log.wait(t, "a handler has committed or rolled back")
			}
		})
	}
}

// A handler's rollback returns the connection to the pool. If the connection breaks for its next user, the handler's
// error must still count as the event's failure, and not as the loss of the database.
func TestAbortIgnoresAReleasedConnection(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	m := openConsumerWorld(t)
	errHandler := errors.New("the handler fails")
	failAfter := func(db DB, steps func(pgx.Tx)) (lost bool) {
		opening := &pgx.Batch{}
		opening.Queue(`SELECT`)
		err := transact(t.Context(), db, opening, func(tx pgx.Tx) error {
			steps(tx)
			return errHandler
		})
		if !errors.Is(err, errHandler) {
			t.Fatalf("the error is %v, want the handler's", err)
		}
		return errors.As(err, new(*lostError))
	}

	for _, db := range []DB{m.pool, wrappedPool{m.pool}} {
		lost := failAfter(db, func(tx pgx.Tx) {
			m.must(tx.Rollback(t.Context()))
			for _, next := range m.pool.AcquireAllIdle(t.Context()) {
				m.must(next.Hijack().Close(t.Context()))
			}
		})
		if lost {
			t.Errorf("%T: a connection that was closed after the rollback counts as lost", db)
		}
	}

	lost := failAfter(m.pool, func(tx pgx.Tx) {
		m.must(tx.Conn().Close(t.Context()))
		_ = tx.Rollback(t.Context()) // as a handler's deferred rollback, which fails
	})
	if !lost {
		t.Error("a connection that was closed before the rollback does not count as lost")
	}
}
