// Package sqlfix writes SQL that a person pastes into a live database: it bounds the wait for locks, and says in a
// comment what a statement costs and which role it needs.
package sqlfix

import "strings"

// Notes for [Noted]. A statement that holds its lock for longer than a moment says so.
const (
	Rewrites = "rewrites the table, and inserts wait until that is done"
	Scans    = "scans the table, and inserts wait until that is done"

	AsSuperuser = "as a superuser"
)

// Locking returns one statement, on one line, that runs statements which lock a table against inserts. Each of them
// ends with a semicolon, and may be PL/pgSQL.
//
// While such a statement waits for its lock, for example behind pg_dump, every insert queues behind it. So the result
// gives up after 2 s. That exceeds the default deadlock_timeout, after which PostgreSQL cancels an autovacuum that is
// in the way.
//
// It is a DO block, because BEGIN and COMMIT would end a migration's transaction early, and would leave the session in
// an aborted transaction if a client sends them as one query and the wait times out.
func Locking(statements ...string) string {
	body := "BEGIN SET LOCAL lock_timeout = '2s'; " + strings.Join(statements, " ") + " END"
	tag := "$$"
	for strings.Contains(body, tag) { // a name can contain the tag: try $x$, $xx$ and so on
		tag = "$x" + tag[1:]
	}
	return "DO " + tag + body + tag + ";"
}

// Noted returns a statement with notes in a comment. A note may contain a name, whose line breaks would end the
// comment, so they become spaces.
func Noted(statement string, notes ...string) string {
	return statement + "  -- " + strings.NewReplacer("\n", " ", "\r", " ").Replace(strings.Join(notes, "; "))
}
