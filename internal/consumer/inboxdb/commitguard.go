package inboxdb

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// A handler that commits would commit the claims of its whole batch, and the later events would count as processed
// without their effects. A cursor WITH HOLD is evaluated at the commit, so one that raises an error makes every commit
// fail until it is closed. Unlike a wrapper around the transaction, that also stops COMMIT as a statement or through
// a library.
const (
	guardDeclare = `DECLARE inbox_guard CURSOR WITH HOLD FOR SELECT current_setting('a handler must not commit a batch of events')`
	guardClose   = `CLOSE inbox_guard`
)

// QueueGuard adds the statement that makes every commit of the transaction fail, until CloseGuard.
func QueueGuard(statements *pgx.Batch) { statements.Queue(guardDeclare) }

// CloseGuard allows the commit of a batch, by closing the cursor that has made every commit fail while the handlers
// ran.
func CloseGuard(ctx context.Context, tx pgx.Tx) error {
	if sessionOf(ctx, tx).status != sessionInTransaction { // a statement has failed, which the commit reports
		return nil
	}
	// A pipelinedTx saves a round trip by sending CLOSE with its COMMIT. It cannot once pgx has adopted the transaction
	// (native), because pgx then sends the COMMIT.
	if own, ok := tx.(*pipelinedTx); ok && own.native == nil {
		own.beforeCommit = guardClose + "; "
		return nil
	}
	_, err := tx.Exec(ctx, guardClose)
	return err
}
