package sqlfix

import "github.com/jackc/pgx/v5"

// GrantOnTable returns the statements that give a role some privileges on a table, and the use of its schema. They share
// a line, so that they can be pasted from a log.
func GrantOnTable(privileges, schema, table, role string) string {
	to := " TO " + pgx.Identifier{role}.Sanitize() + ";"
	return "GRANT USAGE ON SCHEMA " + pgx.Identifier{schema}.Sanitize() + to + " " +
		"GRANT " + privileges + " ON " + pgx.Identifier{schema, table}.Sanitize() + to
}
