package inboxdb

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
)

// A handler's SET without LOCAL outlives its transaction. After SET search_path or SET ROLE, the inbox's statements no
// longer reach its tables on that connection. From the first such failure on, each transaction therefore begins by
// restoring both settings. That costs a round trip, and unlike closing the connection it also works behind a pooler.
const (
	settingsColumns = `current_setting('search_path'), current_setting('role')`
	settingsRestore = `SELECT set_config('search_path', $1, true), set_config('role', $2, true)`
)

// sessionSettings are those of a session before any handler has run.
type sessionSettings struct{ searchPath, role string }

// Restoring returns a DB whose transactions have the present search_path and role of db, whatever a handler sets later.
// It returns an error if a session of db is unfit.
func Restoring(ctx context.Context, db DB) (DB, error) {
	ctx, cancel := context.WithTimeout(ctx, QuestionTimeout)
	defer cancel()
	var settings sessionSettings
	err := pgx.BeginFunc(ctx, db, func(tx pgx.Tx) error {
		if err := checkSession(tx.Conn()); err != nil {
			return err
		}
		return tx.QueryRow(ctx, `SELECT `+settingsColumns, Unprepared).Scan(&settings.searchPath, &settings.role)
	})
	if err != nil {
		return nil, err
	}
	return restoringDB{db, settings}, nil
}

// restoringDB begins each transaction with the given settings.
type restoringDB struct {
	db       DB
	settings sessionSettings
}

// Begin begins a transaction, and sets search_path and role for it to the saved values, in case a handler's SET has
// changed them in this session.
func (r restoringDB) Begin(ctx context.Context) (pgx.Tx, error) {
	opening := &pgx.Batch{}
	opening.Queue(settingsRestore, r.settings.searchPath, r.settings.role)
	tx, err := begin(ctx, r.db, opening)
	if err != nil {
		return nil, err
	}
	if err := tx.SendBatch(ctx, opening).Close(); err != nil {
		rollBack(ctx, tx)
		return nil, err
	}
	return tx, nil
}

// restored returns db, or a restoringDB once a handler seems to have changed a session.
func (d *Database) restored(db DB) DB {
	if d.restores.Load() {
		return restoringDB{db, d.settings}
	}
	return db
}

// beginRestoring reports whether err, from the inbox's own statements on db, can be due to a handler's SET of
// search_path or role that has outlived its transaction. If so, it sets d.restores, so that every later transaction
// begins by restoring both.
func (d *Database) beginRestoring(db DB, err error) bool {
	const undefinedTable, insufficientPrivilege = "42P01", "42501"
	code := SQLState(err)
	outOfReach := code == undefinedTable || code == insufficientPrivilege
	noSession := errors.As(err, new(*LostError)) // a refused login can have the second code, too
	_, restored := db.(restoringDB)              // then the statements have failed with the right settings
	if !outOfReach || noSession || restored {
		return false
	}
	if !d.restores.Swap(true) {
		d.log.Warn("a session cannot reach the inbox's tables, so each transaction now restores search_path and role: "+
			"if a handler sets either, use SET LOCAL, and have a pooler reconnect its sessions", "reason", err)
	}
	return true
}
