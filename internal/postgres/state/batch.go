package state

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// opening begins every transaction that changes the state. Its commit waits for no standby: a write that a failover
// loses only leaves the state stale. The open transaction of a frozen process would block all other writers, and the
// creation of a slot. On the connection of a comparison, a keepalive between two statements stops that timeout until
// the next one. So a process that freezes at just that moment keeps the transaction until its session ends.
var opening = []string{ //nolint:gochecknoglobals // constant
	`BEGIN ISOLATION LEVEL READ COMMITTED`, `SET LOCAL synchronous_commit = local`,
	`SELECT set_config('idle_in_transaction_session_timeout', '1min', true) WHERE current_setting('idle_in_transaction_session_timeout') = '0'`,
}

// Statement is a statement with its arguments: strings, numbers and booleans, or []byte for a bytea.
type Statement struct {
	SQL  string
	Args []any
}

// WriteAll is [Write] for statements that need no answer in between. It takes one round trip.
func WriteAll(ctx context.Context, conn *pgx.Conn, statements ...Statement) error {
	_, err := begin(ctx, conn, append(statements, Statement{SQL: "COMMIT"})...)
	return Classify(end(ctx, conn, err))
}

// begin opens a transaction with some statements, and returns the rows of the last. The caller must call end.
func begin(ctx context.Context, conn *pgx.Conn, statements ...Statement) ([][][]byte, error) {
	var all []Statement
	for _, sql := range opening {
		all = append(all, Statement{SQL: sql})
	}
	return Send(ctx, conn, append(all, statements...)...)
}

// end rolls back a transaction that has not been committed, and returns err. If it cannot, it closes the connection.
func end(ctx context.Context, conn *pgx.Conn, err error) error {
	if conn.IsClosed() || conn.PgConn().TxStatus() == 'I' {
		return err
	}
	if _, failed := conn.Exec(ctx, "ROLLBACK"); failed != nil {
		_ = conn.Close(ctx) // err is the cause
	}
	return err
}

// Send runs statements in one round trip, and returns the rows of the last as text. A pgx.Batch would first prepare
// them.
func Send(ctx context.Context, conn *pgx.Conn, statements ...Statement) ([][][]byte, error) {
	pipeline := conn.PgConn().StartPipeline(ctx) // behind a pooler, ExecBatch would run without the connection's settings
	for _, s := range statements {
		values, formats := encodeArgs(s.Args)
		pipeline.SendQueryParams(s.SQL, values, nil, formats, nil)
	}
	rows, err := syncAndRead(pipeline, len(statements))
	closeErr := pipeline.Close() // also after an error, or the connection would stay busy
	if err = cmp.Or(err, closeErr); err != nil {
		return nil, err
	}
	return rows, nil
}

// encodeArgs returns the parameters of a statement: a []byte in the binary format, and anything else as text.
func encodeArgs(args []any) (values [][]byte, formats []int16) {
	values = make([][]byte, len(args))
	formats = make([]int16, len(args))
	for i, arg := range args {
		if raw, is := arg.([]byte); is {
			values[i] = raw
			formats[i] = pgx.BinaryFormatCode
		} else {
			values[i] = fmt.Append([]byte{}, arg)
		}
	}
	return values, formats
}

// syncAndRead sends a pipeline of n statements, and returns the rows of the last. It stops at the first error.
func syncAndRead(pipeline *pgconn.Pipeline, n int) (rows [][][]byte, err error) {
	if err := pipeline.Sync(); err != nil {
		return nil, err
	}
	for range n {
		next, err := pipeline.GetResults()
		if err != nil {
			return nil, err
		}
		if reader, is := next.(*pgconn.ResultReader); is {
			result := reader.Read()
			if result.Err != nil {
				return nil, result.Err
			}
			rows = result.Rows
		}
	}
	return rows, nil
}
