package inboxdb

import (
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/relay/relay/internal/sandbox"
)

// wrappedPool is a DB that is no pool of pgx.
type wrappedPool struct{ *pgxpool.Pool }

// A handler's rollback returns the connection to the pool. If the connection breaks for its next user, the handler's
// error must still count as the event's failure, and not as the loss of the database.
func TestAbortIgnoresAReleasedConnection(t *testing.T) {
	t.Parallel()
	sandbox.Raced(t)
	pool := openPool(t)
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
		return errors.As(err, new(*LostError))
	}

	for _, db := range []DB{pool, wrappedPool{pool}} {
		lost := failAfter(db, func(tx pgx.Tx) {
			must(t, tx.Rollback(t.Context()))
			for _, next := range pool.AcquireAllIdle(t.Context()) {
				must(t, next.Hijack().Close(t.Context()))
			}
		})
		if lost {
			t.Errorf("%T: a connection that was closed after the rollback counts as lost", db)
		}
	}

	lost := failAfter(pool, func(tx pgx.Tx) {
		must(t, tx.Conn().Close(t.Context()))
		_ = tx.Rollback(t.Context()) // as a handler's deferred rollback, which fails
	})
	if !lost {
		t.Error("a connection that was closed before the rollback does not count as lost")
	}
}
