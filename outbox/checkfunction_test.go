package outbox

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/sandbox"
)

// The writer may only insert, in a database whose default privileges let nobody call a function.
func TestViolationNamesTheRule(t *testing.T) {
	t.Parallel()
	conn, writer := ddlConn(t), sandbox.Name(t)
	exec(t, conn, "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC", mustDDL(t, DDLOptions{CheckFunction: true, Check: CheckOptions{MessageBytes: 1024}}),
		"CREATE ROLE "+writer, "GRANT INSERT ON outbox TO "+writer, "SET ROLE "+writer)
	const insert = "INSERT INTO outbox (topic, aggregate_id, headers, payload) VALUES "
	exec(t, conn, insert+`('a.b', '1', '{"a": "b"}', '{}')`)
	for values, rule := range map[string]string{
		`('', NULL, NULL, '{}')`:                         "topic is empty",
		`('a b', NULL, '{}', '{}')`:                      "the subject outbox.{topic} has white space",
		`(repeat('a', 2000), NULL, NULL, '{}')`:          "the subject has more than",
		`('a', E'x\ry', NULL, '{}')`:                     "aggregate_id has a line break",
		`('a', NULL, '1', '{}')`:                         "headers is not a JSON object",
		`('a', NULL, '{"Nats-X": "1"}', '{}')`:           "a name in headers",
		`('a', NULL, '{"a": ["1 "]}', '{}')`:             "a value in headers",
		`('a', NULL, NULL, to_jsonb(repeat('a', 1000)))`: "payload is too large",
	} {
		_, err := conn.Exec(t.Context(), insert+values)
		e, is := errors.AsType[*pgconn.PgError](err)
		if !is {
			t.Fatalf("%s: %v", values, err)
		}
		if got := [...]string{e.Code, e.ConstraintName, e.SchemaName, e.TableName}; got != [...]string{"23514", CheckName, "public", "outbox"} {
			t.Errorf("%s: %q", values, got)
		}
		if !strings.HasPrefix(e.Message, `new row for relation "outbox" violates check constraint "relay_can_store": `+rule) {
			t.Errorf("%s: %s", values, e.Message)
		}
	}
}

// What PostgreSQL prints goes through dumps, git and the string literals of other languages.
func TestDefinitionIsPlainText(t *testing.T) {
	t.Parallel()
	conn := ddlConn(t)
	for _, calls := range []bool{true, false} {
		exec(t, conn, "DROP TABLE IF EXISTS outbox", mustDDL(t, DDLOptions{CheckFunction: calls}))
		var constraint, function string
		err := conn.QueryRow(t.Context(), `SELECT pg_get_constraintdef(oid), (SELECT prosrc FROM pg_proc WHERE proname ~ $1::text)
			FROM pg_constraint WHERE conname = $1::text`, CheckName).Scan(&constraint, &function)
		if err != nil {
			t.Fatal(err)
		}
		if fragile := regexp.MustCompile("[^ -~]|[\\\\`]|[$][{]").FindString(constraint); fragile != "" {
			t.Errorf("%q in %s", fragile, constraint)
		}
		if fragile := regexp.MustCompile(`[^ -~\n]|\\|;\n`).FindString(function); fragile != "" {
			t.Errorf("%q in %s", fragile, function)
		}
	}
}

// Schema tools copy what PostgreSQL prints of a table, and no function.
func TestDefaultConstraintNeedsNothingElse(t *testing.T) {
	t.Parallel()
	from, to := ddlConn(t), ddlConn(t)
	exec(t, from, mustDDL(t, DDLOptions{}))
	var printed string
	if err := from.QueryRow(t.Context(), `SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = $1`, CheckName).Scan(&printed); err != nil {
		t.Fatal(err)
	}
	exec(t, to, "CREATE TABLE outbox (topic text, aggregate_id text, headers jsonb, payload jsonb, "+printed+")",
		`INSERT INTO outbox VALUES ('a.b', '1', '{"a": ["b"], "c": [1, " "]}', '{}')`)
	for _, values := range []string{`('')`, `('a', E'x\ry')`, `('a', NULL, '{"a\nb": ""}')`, `('a', NULL, '{"a": ["b", " "]}')`, `('a', NULL, '[{}]')`} {
		_, err := to.Exec(t.Context(), "INSERT INTO outbox VALUES "+values)
		if e, is := errors.AsType[*pgconn.PgError](err); !is || e.Code != "23514" {
			t.Errorf("%s: %v", values, err)
		}
	}
}

func TestNamesStayTextInTheFunction(t *testing.T) {
	t.Parallel()
	conn, table := ddlConn(t), Table{Schema: "public", Name: `$relay$ '\ %`}
	if _, err := Create(t.Context(), conn, table, DDLOptions{CheckFunction: true}); err != nil {
		t.Fatal(err)
	}
	_, err := conn.Exec(t.Context(), `INSERT INTO `+table.SQL()+` (topic, payload) VALUES ('a b', '{}')`)
	if e, is := errors.AsType[*pgconn.PgError](err); !is || e.TableName != table.Name {
		t.Errorf("%v", err)
	}
}
