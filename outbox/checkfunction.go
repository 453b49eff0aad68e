package outbox

import (
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// CheckFunction has the rules of [CheckSQL] as a PL/pgSQL function for the constraint to call. PostgreSQL parses and
// plans a constraint's expression for every statement, but a function's only once in a session. The function also names
// the rule that a row breaks, in an error with the SQLSTATE and the constraint name of an ordinary violation.
type CheckFunction struct {
	Create string // the statement that creates the function in the table's schema
	Grant  string // the statement that lets every writer call it, whatever the default privileges are
	Call   string // the constraint's condition
	Source string // the function's body
}

// NewCheckFunction returns the SQL of a PL/pgSQL function that checks a row of the table for its constraint; types is
// as for [CheckSQL]. The function takes the columns that its rules read, and the payload's size limit. Its name ends
// with a hash of its definition, so creating it never changes the rules of another table.
func NewCheckFunction(t Table, types map[string]string, o CheckOptions) CheckFunction {
	const limit = "relay_max_payload"
	c := &conditions{types: types, layout: o.Layout}
	c.collect(limit)
	var parameters, arguments []string
	for _, column := range c.columns {
		typ, argument := c.parameter(column)
		parameters = append(parameters, c.name(column)+" "+typ)
		arguments = append(arguments, argument)
	}
	signature := "(" + strings.Join(append(parameters, limit+" integer"), ", ") + ")"
	source := c.source(t)
	hash := sha256.Sum256([]byte(signature + source))
	name := fmt.Sprintf("%s_%x", CheckName, hash[:4])
	if t.Schema != "" {
		name = pgx.Identifier{t.Schema}.Sanitize() + "." + name
	}
	tag := dollarQuote(source)
	return CheckFunction{
		Create: "CREATE OR REPLACE FUNCTION " + name + signature + "\nRETURNS boolean LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS " +
			tag + source + tag + ";",
		Grant:  "GRANT EXECUTE ON FUNCTION " + name + " TO PUBLIC;",
		Call:   name + "(" + strings.Join(append(arguments, strconv.Itoa(o.maxPayload())), ", ") + ")",
		Source: source,
	}
}

// dollarQuote returns a tag that can quote source, because it does not occur there.
func dollarQuote(source string) string {
	tag := "$relay$"
	for strings.Contains(source, tag) {
		tag = strings.TrimSuffix(tag, "$") + "_$"
	}
	return tag
}

// parameter returns the type as which the function takes a column, and the expression that passes it. Id and payload
// are polymorphic, which saves a cast and lets a migration change their types.
func (c *conditions) parameter(column string) (typ, argument string) {
	switch {
	case column == c.layout.Column(ColumnHeaders) && (c.typeOf(column) == "jsonb" || c.typeOf(column) == "json"):
		return c.typeOf(column), c.name(column)
	case column == c.layout.Column(ColumnID):
		return "anyelement", c.name(column)
	case column == c.layout.Column(ColumnPayload):
		return "anycompatible", c.name(column)
	}
	return "text", c.text(column)
}

// source returns the body of the check function. It sets relay_fault to the fault of a rule that the row breaks, and
// raises a check_violation with that text; without a fault it returns true.
//
// The rules make only two CASE expressions, because PL/pgSQL initializes each expression once in a transaction. The
// second has the rules for the headers, so that a row without headers does not pay for them. No line ends with a
// semicolon: some migration tools would split the statement there.
func (c *conditions) source(t Table) string {
	var rowCases, headerCases string // the WHEN clauses
	for _, r := range c.rules {
		when := "\n    WHEN NOT (" + r.holds + ")\n    THEN " + literal(r.fault)
		if r.headers {
			headerCases += when
		} else {
			rowCases += when
		}
	}
	source := "\nDECLARE relay_fault text := CASE" + rowCases + "\n  END; BEGIN\n"
	if headerCases != "" {
		source += "  IF " + c.name(c.layout.Column(ColumnHeaders)) + " IS NOT NULL THEN relay_fault := CASE" +
			headerCases + "\n    ELSE relay_fault\n  END; END IF; "
	}
	violation := `new row for relation "` + t.Name + `" violates check constraint "` + CheckName + `": `
	return source + "IF relay_fault IS NULL THEN RETURN true; END IF; RAISE check_violation USING\n" +
		"    SCHEMA = " + literal(t.Schema) + ", TABLE = " + literal(t.Name) + ", CONSTRAINT = " + literal(CheckName) + ",\n" +
		"    MESSAGE = " + literal(violation) + " || relay_fault; END\n"
}
