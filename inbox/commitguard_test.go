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
