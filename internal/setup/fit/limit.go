package fit

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
)

// Limit is the largest payload that a table's constraint admits; 0 if there is no constraint, or it has another form
// than relay's.
type Limit int

// ReadLimit reads the limit from the end of the constraint: the last comparison, or the last argument of its function.
func ReadLimit(ctx context.Context, conn *pgx.Conn, t outbox.Table) (l Limit, err error) {
	err = conn.QueryRow(ctx, `SELECT coalesce(max(substring(pg_get_constraintdef(k.oid) FROM '(?:<=|,) ([0-9]{1,9})[)]+(?: NOT VALID)?$')::int), 0)
		FROM pg_constraint k JOIN pg_class c ON c.oid = k.conrelid JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1::name AND c.relname = $2::name AND k.conname = $3::name`,
		pgx.QueryExecModeExec, t.Schema, t.Name, outbox.CheckName).Scan(&l)
	return l, err
}

// Excess returns the rest of a sentence about a table that admits more than NATS does, and else "". messageBytes is 0
// if it is not known.
func (l Limit) Excess(messageBytes int) string {
	if messageBytes == 0 || int(l) <= messageBytes {
		return ""
	}
	return fmt.Sprintf("admits payloads of up to %s, over the message limit of %s, and by default one of them halts the relay for all",
		human.Size(int64(l)), human.Size(int64(messageBytes)))
}
