package sqlfix

import "github.com/jackc/pgx/v5"

// GrantOnTable returns the statements that give a role some privileges on a table, one on each line. Those are of no
// use without the table's schema, which only public grants to everybody.
func GrantOnTable(privileges, schema, table, role string) string {
	to := " TO " + pgx.Identifier{role}.Sanitize() + ";"
	return "GRANT USAGE ON SCHEMA " + pgx.Identifier{schema}.Sanitize() + to + "\n" +
		"GRANT " + privileges + " ON " + pgx.Identifier{schema, table}.Sanitize() + to
}
