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

// However a transaction ends, its error tells whether it has committed, whether that is in doubt, and whether its work
// may be at fault. Its connection is free again.
func TestEndsOfATransaction(t *testing.T) {
	t.Parallel()
	pool := openPool(t)
	_, err := pool.Exec(t.Context(), `CREATE TABLE keys (k int UNIQUE INITIALLY DEFERRED)`)
	must(t, err)
	const terminate = `SELECT pg_terminate_backend(pg_backend_pid())`
	for name, c := range map[string]struct {
		opening, work string
		result        error // of the work, which hides the error of its statement
		want          string
	}{
		"commit":             {`SELECT`, `SELECT`, nil, "committed"},
		"opening fails":      {`SELECT 1/0`, `SELECT`, nil, "failed"},
		"opening is lost":    {terminate, `SELECT`, nil, "lost"},
		"opening, read-only": {`DO 'BEGIN RAISE read_only_sql_transaction; END'`, `SELECT`, nil, "lost"},
		"work fails":         {`SELECT`, `SELECT`, errReadOnly, "failed"},
		"error is hidden":    {`SELECT`, `SELECT 1/0`, nil, "failed"},
		"work is lost":       {`SELECT`, terminate, errReadOnly, "lost in work"},
		"loss is hidden":     {`SELECT`, terminate, nil, "lost in work"},
		"commit is refused":  {`SELECT`, `INSERT INTO keys VALUES (1)`, nil, "answered"},
	} {
		for _, db := range []DB{pool, wrappedPool{pool}} {
			for _, savepoint := range []bool{false, true} {
				err := transact(t.Context(), db, batchOf(c.opening), func(tx pgx.Tx) error {
					_, err := tx.Exec(t.Context(), `INSERT INTO keys VALUES (1)`)
					should(t, err)
					if savepoint {
						should(t, pgx.BeginFunc(t.Context(), tx, func(pgx.Tx) error { return nil }))
					}
					_, _ = tx.Exec(t.Context(), c.work)
					return c.result
				})
				rows, deleteErr := pool.Exec(t.Context(), `DELETE FROM keys`)
				must(t, deleteErr)
				if got := endOf(err); got != c.want || (rows.RowsAffected() == 1) != (err == nil) {
					t.Errorf("%s on %T, savepoint %t: %s, then %s: %v", name, db, savepoint, got, rows, err)
				}
			}
		}
	}
	sandbox.WaitFor(t, limit, "all connections are free", func() (bool, error) {
		return pool.Stat().AcquiredConns() == 0, nil
	})
}

func endOf(err error) string {
	lost, isLost := errors.AsType[*LostError](err)
	switch {
	case err == nil:
		return "committed"
	case !isLost:
		return "failed"
	case lost.answered:
		return "answered"
	case lost.begun:
		return "lost in work"
	}
	return "lost"
}

// After a handler's commit or rollback the connection belongs to its next user. A statement that still reached it would
// have an effect without a claim, or would end another event's transaction.
func TestEndedTransactionRefusesEverything(t *testing.T) {
	t.Parallel()
	pool := openPool(t)
	ctx := t.Context()
	for name, use := range map[string]func(pgx.Tx) error{
		"Exec":      func(tx pgx.Tx) error { return errorOf(tx.Exec(ctx, `SELECT`)) },
		"Query":     func(tx pgx.Tx) error { return errorOf(tx.Query(ctx, `SELECT`)) },
		"QueryRow":  func(tx pgx.Tx) error { return tx.QueryRow(ctx, `SELECT`).Scan() },
		"SendBatch": func(tx pgx.Tx) error { return tx.SendBatch(ctx, batchOf(`SELECT`)).Close() },
		"CopyFrom":  func(tx pgx.Tx) error { return errorOf(tx.CopyFrom(ctx, pgx.Identifier{"t"}, nil, nil)) },
		"Prepare":   func(tx pgx.Tx) error { return errorOf(tx.Prepare(ctx, "", `SELECT`)) },
		"Begin":     func(tx pgx.Tx) error { return errorOf(tx.Begin(ctx)) },
		"Commit":    func(tx pgx.Tx) error { return tx.Commit(ctx) },
		"Rollback":  func(tx pgx.Tx) error { return tx.Rollback(ctx) },
	} {
		for _, savepoint := range []bool{false, true} {
			var used error
			err := transact(ctx, pool, batchOf(`SELECT`), func(tx pgx.Tx) error {
				if savepoint {
					should(t, pgx.BeginFunc(ctx, tx, func(pgx.Tx) error { return nil }))
				}
				should(t, tx.Rollback(ctx))
				used = use(tx)
				return pgx.ErrTxClosed
			})
			if !errors.Is(used, pgx.ErrTxClosed) {
				t.Errorf("%s, savepoint %t: %v, and the transaction returns %v", name, savepoint, used, err)
			}
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }
