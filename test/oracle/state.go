package main

import (
	"fmt"
	"strings"

	"github.com/relay/relay/test/setups"
)

// backup is a copy of relay's state. Its values are SQL literals.
type backup struct {
	comment string
	tables  map[string]string // the rows of each table, as an array
}

func (r *round) stateTables() []string {
	return column[string](r, "SELECT 'relay_state.' || tablename FROM pg_tables WHERE schemaname = 'relay_state' ORDER BY 1")
}

func (r *round) backUpState() {
	get(r.conn.Exec(r.ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ"))
	r.backup = backup{
		comment: column[string](r, "SELECT quote_nullable(obj_description(oid, 'pg_publication')) FROM pg_publication")[0],
		tables:  map[string]string{},
	}
	for _, table := range r.stateTables() {
		r.backup.tables[table] = column[string](r, "SELECT quote_nullable(array_agg(t)) FROM "+table+" t")[0]
	}
	get(r.conn.Exec(r.ctx, "COMMIT"))
}

func (r *round) eraseState() {
	erase := "DROP SCHEMA IF EXISTS relay_state CASCADE"
	if r.setup.Has(setups.LeastPrivilege) { // relay could not create it again
		erase = "TRUNCATE " + strings.Join(r.stateTables(), ", ")
	}
	r.replaceState(pick(r, "NULL", "'managed by a schema tool'"), erase)
}

func (r *round) restoreState() {
	var sql strings.Builder
	for _, table := range r.stateTables() {
		if rows, ok := r.backup.tables[table]; ok {
			fmt.Fprintf(&sql, "LOCK %[1]s; DELETE FROM %[1]s; INSERT INTO %[1]s SELECT * FROM unnest(%[2]s::%[1]s[]); ", table, rows)
		}
	}
	r.replaceState(r.backup.comment, sql.String())
}

// replaceState replaces the publication's comment, the schema, or both, with or without a running relay.
func (r *round) replaceState(comment, schemaSQL string) {
	r.stateLost = true
	if r.oneIn(2) {
		r.stop()
	}
	commentSQL := "COMMENT ON PUBLICATION outbox_relay IS " + comment + "; "
	sql := pick(r, commentSQL, schemaSQL, commentSQL+schemaSQL)
	r.commentLost = r.commentLost || sql != schemaSQL
	r.schemaLost = r.schemaLost || sql != commentSQL
	r.exec(sql)
}

// recordLost reports whether every copy of the slot's record that relay's role can write was erased or replaced.
func (r *round) recordLost() bool {
	return (r.commentLost || r.setup.Has(setups.LeastPrivilege)) && (r.schemaLost || r.setup.Has(setups.NoState))
}
