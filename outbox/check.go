package outbox

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
)

// CheckName is the name of the constraint that refuses malformed events and oversized payloads.
const CheckName = "relay_can_store"

// CheckOptions describe the relay for which a constraint is made.
type CheckOptions struct {
	Layout       Layout
	MessageBytes int // the limit of server and stream; 0: 32 MiB, the most that a stream in files takes
}

// CheckSQL returns the condition of the constraint. types holds the type of each of the table's columns, as PostgreSQL
// spells it. The condition does what [Event.Check] does, as far as SQL can tell, and accepts all that it accepts. Each
// part has a line of its own.
func CheckSQL(types map[string]string, o CheckOptions) string {
	return checkSQL(types, o)
}

// checkSQL leaves out the rules that the table's own NOT NULL columns enforce.
func checkSQL(types map[string]string, o CheckOptions, notNull ...string) string {
	c := &conditions{types: types, layout: o.Layout, compact: true, notNull: notNull}
	c.collect(strconv.Itoa(o.maxPayload()))
	var all []string
	for _, r := range c.rules {
		all = append(all, r.holds)
	}
	return strings.Join(all, conditionBreak)
}

// maxPayload returns the size of the largest payload that can fit: relay's estimate for the headers is never lower.
func (o CheckOptions) maxPayload() int {
	return cmp.Or(o.MessageBytes, maxPayloadBytes) - (&Event{}).wireHeaderBytes(0)
}

// AddCheck returns a statement, on one line, that adds the constraint to a table. PostgreSQL does not check the
// existing rows, so writers wait only for a moment.
func AddCheck(t Table, types map[string]string, o CheckOptions) string {
	condition := strings.ReplaceAll(CheckSQL(types, o), conditionBreak, " AND ")
	return "ALTER TABLE " + t.SQL() + " ADD CONSTRAINT " + CheckName + " CHECK (" + condition + ") NOT VALID;"
}

const conditionBreak = "\n    AND "

// blanks are the bytes that clients trim from a header value. nats.go trims only the first two.
const blanks = " \t\v\f"

// These regular expressions name control characters, because git and schema tools alter both raw ones and backslashes.
const (
	whiteSpace = "[ [.HT.]-[.CR.]]" // the blanks, LF and CR
	altered    = "^" + whiteSpace + "|" + whiteSpace + "$|[[.LF.][.CR.]]"
)

const alteredFault = " has a line break, or begins or ends with white space"

// rule is one part of the constraint.
type rule struct {
	holds   string // the condition
	fault   string // what is wrong with a row for which it is false
	headers bool   // it is about the column of headers
}

// conditions collects the rules for one table.
type conditions struct {
	types   map[string]string
	layout  Layout
	notNull []string // columns that need no rule for that
	// compact merges rules, which then have no fault of their own. PostgreSQL reads and plans a constraint's expression
	// for every statement, so its size decides its cost.
	compact bool

	rules   []rule
	columns []string // that the rules read
}

// collect adds all rules of the table's constraint to c.rules. maxPayload is an SQL expression.
func (c *conditions) collect(maxPayload string) {
	c.identifiers()
	c.headerTemplates()
	c.subject(c.layout.Subject.orDefault())
	// Mark the rules that c.headers adds: a CheckFunction skips them for a row without headers.
	first := len(c.rules)
	c.headers(c.layout.Column(ColumnHeaders))
	for i := first; i < len(c.rules); i++ {
		c.rules[i].headers = true
	}
	c.payloadSize(maxPayload)
}

// identifiers adds the rules for id, aggregate id and sequence, which become header values. Only a column that can hold
// any text needs rules about its characters; a number or a UUID cannot break them.
func (c *conditions) identifiers() {
	id := c.layout.Column(ColumnID)
	c.require(id)
	if c.holdsAnyText(id) {
		c.add(id+" is empty", "%s <> ''", c.text(id))
	}
	for _, part := range []string{ColumnID, ColumnAggregateID, ColumnSequence} {
		if column := c.layout.Column(part); c.holdsAnyText(column) {
			c.value(column, c.text(column))
		}
	}
}

// headerTemplates adds the rules for each header of the layout whose template has a column that can hold any text.
func (c *conditions) headerTemplates() {
	canBeAnyText := func(p templatePart) bool { return c.holdsAnyText(c.layout.named(p.column)) }
	for _, h := range c.layout.headers.all() {
		repeatsID := h.name == HeaderID // which has its rules already
		if !repeatsID && slices.ContainsFunc(h.parts, canBeAnyText) {
			c.value("the header "+h.name, c.render(h.parts))
		}
	}
}

// payloadSize adds the rule for the payload's size. limit is an SQL expression.
func (c *conditions) payloadSize(limit string) {
	column := c.layout.Column(ColumnPayload)
	payload := c.text(column)
	if c.typeOf(column) == "bytea" {
		payload = c.name(column)
	}
	c.add(column+" is too large for a message", "octet_length(%s) <= %s", payload, limit)
}

func (c *conditions) require(column string) {
	if !slices.Contains(c.notNull, column) {
		c.add(column+" is NULL", "%s IS NOT NULL", c.name(column))
	}
}

func (c *conditions) add(fault, format string, args ...any) {
	c.rules = append(c.rules, rule{holds: fmt.Sprintf(format, args...), fault: fault})
}

// name returns the column's name for a statement, and records that it is read. The names of our own columns need no
// quotes.
func (c *conditions) name(column string) string {
	if !slices.Contains(c.columns, column) {
		c.columns = append(c.columns, column)
	}
	if slices.Contains(eventColumns(), column) {
		return column
	}
	return pgx.Identifier{column}.Sanitize()
}

// typeOf returns the column's type without its length, "" if the table has no such column.
func (c *conditions) typeOf(column string) string {
	name, _, _ := strings.Cut(c.types[column], "(")
	return name
}

// holdsAnyText reports whether the column exists and can hold any text.
func (c *conditions) holdsAnyText(column string) bool {
	return !slices.Contains([]string{"", "uuid", "smallint", "integer", "bigint", "numeric"}, c.typeOf(column))
}

// text returns the column as the relay reads it.
func (c *conditions) text(column string) string {
	if c.typeOf(column) == "text" {
		return c.name(column)
	}
	return c.name(column) + "::text"
}

// isOwnName reports whether a name in a template stands for the table's own schema or name.
func (c *conditions) isOwnName(column string) bool {
	return slices.Contains(ownNames(), column) && c.types[column] == ""
}

// subject adds the constraint's rules for the columns of the subject's template, and for the subject that they make.
func (c *conditions) subject(t Template) {
	if len(t.Columns()) == 0 {
		return
	}
	parts := t.parts.all()
	prefix, last, endsWithOnlyColumn := splitAtLast(parts)
	if column := c.layout.named(last); endsWithOnlyColumn && c.compact && !c.isOwnName(column) {
		c.subjectEnd(prefix, column)
		return
	}
	for _, name := range t.Columns() {
		c.subjectColumn(name, parts)
	}
	subject := c.render(parts)
	c.add("the subject "+t.String()+" has white space, an empty token, a wildcard or a reserved prefix",
		"%s !~ %s", subject, literal(whiteSpace+`|^[$]|^_INBOX([.]|$)|^[.]|[.][.]|[.]$|(^|[.])[*>]([.]|$)`))
	c.add(fmt.Sprintf("the subject has more than %d bytes", MaxSubjectBytes), "octet_length%s <= %d", subject, MaxSubjectBytes)
}

// subjectEnd adds compact rules, without a fault text, for a template like "outbox.{topic}". Only its one column can be
// at fault, so they test that directly.
func (c *conditions) subjectEnd(prefix, column string) {
	const emptyOrWildcard = `(^|[.])[*>]?([.]|$)` // as a token
	c.require(column)
	c.add("", "%s !~ %s", c.text(column), literal(whiteSpace+"|"+emptyOrWildcard))
	c.add("", "octet_length(%s) <= %d", c.text(column), MaxSubjectBytes-len(prefix))
}

// subjectColumn adds the rules for one column of the subject's template. {schema} and {table} need none where they
// stand for the table's own names.
func (c *conditions) subjectColumn(name string, template []templatePart) {
	column := c.layout.named(name)
	if c.isOwnName(column) {
		return
	}
	c.require(column)
	beforeEnd := slices.ContainsFunc(template[:len(template)-1], func(p templatePart) bool { return p.column == name })
	mayHaveDots := name == ColumnTopic || !beforeEnd // as in tokenFault
	if mayHaveDots {
		c.add(column+" is empty", "%s <> ''", c.text(column))
	} else {
		c.add(column+" is empty or has a dot, and must be one token of the subject", "%s ~ '^[^.]+$'", c.text(column))
	}
}

// splitAtLast reports whether a template is constant tokens and then one column, like the default. ParseTemplate has
// checked such a prefix.
func splitAtLast(template []templatePart) (prefix, column string, ok bool) {
	for _, p := range template[:len(template)-1] {
		if p.column != "" {
			return "", "", false
		}
		prefix += p.text
	}
	return prefix, template[len(template)-1].column, strings.HasSuffix(prefix, ".")
}

// value adds the rules for an expression that becomes the value of a header.
func (c *conditions) value(what, expression string) {
	c.add(what+alteredFault, "%s !~ %s", expression, literal(altered))
}

// render returns the SQL expression, in parentheses, that concatenates the constant texts and the columns of a
// template.
func (c *conditions) render(template []templatePart) string {
	var parts []string
	for _, p := range template {
		switch column := c.layout.named(p.column); {
		case p.column == "":
			parts = append(parts, literal(p.text))
		case c.isOwnName(column):
			parts = append(parts, "'x'") // {schema} or {table}: the shortest possible name stands in
		default:
			parts = append(parts, c.text(column))
		}
	}
	return "(" + strings.Join(parts, " || ") + ")"
}

// JSON path predicates about a pair of keyvalue(). In lax mode a test of an array is a test of its elements. An array
// with other elements than strings is sent as JSON text, so its strings may be anything.
const (
	badName  = `@.key like_regex "^(nats|relay)-|^$|[^!#-'*+.0-9A-Z^-z|~-]" flag "is"`
	badValue = `@.value like_regex "` + altered + `" && !(@.value[*].type() != "string")`
)

// headers adds the constraint's rules for the column of headers, if the table has it. Any type gets a limit on its
// size, and json a test of the kind of value. Only in jsonb are names and values checked, too: in one rule without a
// fault text if c.compact is set, and otherwise in three.
func (c *conditions) headers(column string) {
	if c.typeOf(column) == "" {
		return
	}
	headers := c.name(column)
	noObject := column + " is not a JSON object"
	switch typ := c.typeOf(column); {
	case typ == "jsonb" && c.compact:
		// This passes an object without a bad name or value, and an empty array. For JSON null, which has no keys, the
		// result is NULL, which passes a constraint, too.
		c.add("", "%s @@ %s", headers, literal(`$.type() like_regex "object|null" && !exists($.keyvalue() ? (`+badName+` || `+badValue+`))`+
			` || $.size() == 0`))
	case typ == "jsonb":
		const none = "NOT jsonb_path_exists(%s, %s, silent => true)" // NULL for what is not an object
		c.add(noObject, "(jsonb_typeof(%s) = 'object' OR %[1]s IN ('null', '[]'))", headers)
		c.add("a name in "+column+" is not an HTTP token, or begins with Nats- or Relay-", none, headers, literal(`$.keyvalue() ? (`+badName+`)`))
		c.add("a value in "+column+alteredFault, none, headers, literal(`$.keyvalue() ? (`+badValue+`)`))
	case typ == "json": // a cast to jsonb could fail for a legal header
		c.add(noObject, "json_typeof(%s) IN ('object', 'null', 'array')", headers)
	}
	c.add(column+" is too large for a message", "octet_length(%s) <= %d", c.text(column), maxHeadersText)
}

// literal quotes a string so that it means the same with any standard_conforming_strings.
func literal(s string) string {
	quoted := strings.NewReplacer(`\`, `\\`, "'", "''", "\t", `\t`, "\v", `\x0b`, "\f", `\f`, "\r", `\r`, "\n", `\n`).Replace(s)
	if strings.Contains(quoted, `\`) {
		return "E'" + quoted + "'"
	}
	return "'" + quoted + "'"
}
