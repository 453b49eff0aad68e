package integrations

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/outbox"
)

// Emit writes events in the transaction of q, and fails if q uses a pool. Put it into a file beside sqlc's output; it is the
// same for pgx/v5 and database/sql.
func (q *Queries) Emit(ctx context.Context, events ...outbox.Draft) ([]string, error) {
	return outbox.InsertTx(ctx, q.db, events...)
}

// The rest of this file is not sqlc's output. It stands in for the part of it that Emit uses.

// DBTX is a pool, a connection or a transaction.
type DBTX interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
}

// Queries would have a method for each query.
type Queries struct{ db DBTX }

// WithTx returns the queries of a transaction.
func (*Queries) WithTx(tx pgx.Tx) *Queries { return &Queries{tx} }
