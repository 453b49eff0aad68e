package inboxdb

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v5"
)

// A commit becomes visible when its wait for the synchronous standby ends for any reason, such as a cancel request, the
// end of its session or a restart. So the row of another transaction may still be lost in a failover, and does not
// justify an ack (I16). A commit waits only if its transaction has an id and has written WAL, but it then waits for all
// earlier WAL, too.
const (
	// shouldWriteWAL is a statement of its own, because a DO block cannot catch the refusal of its language.
	shouldWriteWAL = `SELECT current_setting('synchronous_standby_names') <> ''
		AND EXISTS (SELECT FROM pg_language WHERE lanname = 'plpgsql' AND has_language_privilege(oid, 'USAGE'))`

	// writeWAL needs no privilege on a table. It rolls its message back, so that no logical slot delivers it. If the
	// role may not call the function, it does nothing.
	writeWAL = `DO $$BEGIN PERFORM pg_logical_emit_message(true, '', ''); RAISE insufficient_privilege;
		EXCEPTION WHEN insufficient_privilege THEN END$$`
)

// RequireStandby makes the commit of tx wait for the synchronous standbys, if the server names any. A transaction needs
// that if it writes nothing, and an ack follows it. It costs two round trips, or one if the server names no standby.
func RequireStandby(ctx context.Context, tx pgx.Tx) error {
	var should bool
	if err := tx.QueryRow(ctx, shouldWriteWAL).Scan(&should); err != nil || !should {
		return err
	}
	_, err := tx.Exec(ctx, writeWAL)
	return err
}

// RequireStandbySQL is RequireStandby for database/sql.
func RequireStandbySQL(ctx context.Context, tx *sql.Tx) error {
	var should bool
	if err := tx.QueryRowContext(ctx, shouldWriteWAL).Scan(&should); err != nil || !should {
		return err
	}
	_, err := tx.ExecContext(ctx, writeWAL)
	return err
}
