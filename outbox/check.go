package outbox

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
)

// CheckName is the name of the constraint that refuses events which could never be stored.
const CheckName = "relay_can_store"

// CheckOptions describe the relay for which a constraint is made.
type CheckOptions struct {
	Layout       Layout
	MessageBytes int // the limit of server and stream; 0: 32 MiB, the most that a stream in files takes
}

// CheckSQL returns the condition of the constraint. types holds the type of each of the table's columns, as PostgreSQL
// spells it. The condition does what [Event.Check] does, as far as SQL can tell, and accepts all that it accepts. Each part
// has a line of its own.
func CheckSQL(types map[string]string, o CheckOptions) string {
	c := conditions{types: types, layout: o.Layout}
	id := o.Layout.Column(ColumnID)
	c.add("%s IS NOT NULL", c.name(id))
	if c.free(id) {
		c.add("%s <> ''", c.text(id))
	}
	for _, part := range []string{ColumnID, ColumnAggregateID, ColumnSequence} {
		if column := o.Layout.Column(part); c.free(column) {
			c.value(c.text(column))
		}
	}
	for _, h := range o.Layout.headers.all() {
		if slices.ContainsFunc(h.parts, func(p templatePart) bool { return c.free(o.Layout.named(p.column)) }) {
			c.value(c.render(h.parts))
		}
	}
	c.subject(o.Layout.Subject.orDefault())
	c.headers(o.Layout.Column(ColumnHeaders))
	payload := c.text(o.Layout.Column(ColumnPayload))
	if c.typeOf(o.Layout.Column(ColumnPayload)) == "bytea" {
		payload = c.name(o.Layout.Column(ColumnPayload))
	}
	least := (&Event{}).wireHeaderBytes(0) // the relay's estimate for the headers is never lower
	c.add("octet_length(%s) <= %d", payload, cmp.Or(o.MessageBytes, maxPayloadBytes)-least)
	return strings.Join(c.all, conditionBreak)
}

// AddCheck returns a statement, on one line, that adds the constraint to a table. PostgreSQL does not check the existing
// rows, so writers wait only for a moment.
func AddCheck(t Table, types map[string]string, o CheckOptions) string {
	condition := strings.ReplaceAll(CheckSQL(types, o), conditionBreak, " AND ")
	return "ALTER TABLE " + t.SQL() + " ADD CONSTRAINT " + CheckName + " CHECK (" + condition + ") NOT VALID;"
}

const conditionBreak = "\n    AND "

// blanks are the bytes that clients trim from a header value. nats.go trims only the first two.
const blanks = " \t\v\f"

type conditions struct {
	types  map[string]string
	layout Layout
	all    []string
}

func (c *conditions) add(format string, args ...any) {
	c.all = append(c.all, fmt.Sprintf(format, args...))
}

// name returns the column's name for a statement. The names of our own columns need no quotes.
func (c *conditions) name(column string) string {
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

// free reports whether the column exists and can hold any text.
func (c *conditions) free(column string) bool {
	return !slices.Contains([]string{"", "uuid", "smallint", "integer", "bigint", "numeric"}, c.typeOf(column))
}

// text returns the column as the relay reads it.
func (c *conditions) text(column string) string {
	if c.typeOf(column) == "text" {
		return c.name(column)
	}
	return c.name(column) + "::text"
}

// own reports whether a name in a template stands for the table's own schema or name.
func (c *conditions) own(column string) bool {
	return slices.Contains(ownNames(), column) && c.types[column] == ""
}

func (c *conditions) subject(t Template) {
	if len(t.Columns()) == 0 {
		return
	}
	parts := t.parts.all()
	for _, name := range t.Columns() {
		column := c.layout.named(name)
		if c.own(column) {
			continue
		}
		c.add("%s IS NOT NULL", c.name(column))
		inner := slices.ContainsFunc(parts[:len(parts)-1], func(p templatePart) bool { return p.column == name })
		if name == ColumnTopic || !inner {
			c.add("%s <> ''", c.text(column))
		} else {
			c.add("%s ~ '^[^.]+$'", c.text(column))
		}
	}
	subject := c.render(parts)
	c.add("%s !~ %s", subject, literal(`[`+blanks+"\r\n"+`]|^[$]|^_INBOX([.]|$)|^[.]|[.][.]|[.]$|(^|[.])[*>]([.]|$)`))
	c.add("octet_length%s <= %d", subject, MaxSubjectBytes)
}

// value adds the rules for an expression that becomes the value of a header.
func (c *conditions) value(expression string) {
	c.add("%s !~ %s", expression, literal("^["+blanks+"]|["+blanks+"]$|[\r\n]"))
}

// render returns a template as an expression in parentheses.
func (c *conditions) render(template []templatePart) string {
	var parts []string
	for _, p := range template {
		switch column := c.layout.named(p.column); {
		case p.column == "":
			parts = append(parts, literal(p.text))
		case c.own(column):
			parts = append(parts, "'x'") // the shortest name
		default:
			parts = append(parts, c.text(column))
		}
	}
	return "(" + strings.Join(parts, " || ") + ")"
}

func (c *conditions) headers(column string) {
	headers := c.name(column)
	switch c.typeOf(column) {
	case "":
		return
	case "jsonb":
		const altered = `@ like_regex "^[ \t\v\f]|[ \t\v\f]$|[\r\n]"`
		const none = "NOT jsonb_path_exists(%s, %s, silent => true)" // NULL for what is not an object
		c.add("(jsonb_typeof(%s) = 'object' OR %[1]s IN ('null', '[]'))", headers)
		c.add(none, headers,
			literal(`$.keyvalue() ? (@.key like_regex "^(nats|relay)-" flag "i" || !(@.key like_regex "^[!#-'*+.0-9A-Z^-z|~-]+$"))`))
		c.add(none, headers,
			literal(`strict $.* ? (`+altered+` || exists(@[*] ? (`+altered+`)) && !exists(@[*] ? (@.type() != "string")))`))
	case "json": // a cast to jsonb could fail for a legal header
		c.add("json_typeof(%s) IN ('object', 'null', 'array')", headers)
	}
	c.add("octet_length(%s) <= %d", c.text(column), maxHeadersText)
}

// literal quotes a string so that it means the same with any standard_conforming_strings.
func literal(s string) string {
	quoted := strings.NewReplacer(`\`, `\\`, "'", "''", "\t", `\t`, "\v", `\x0b`, "\f", `\f`, "\r", `\r`, "\n", `\n`).Replace(s)
	if strings.Contains(quoted, `\`) {
		return "E'" + quoted + "'"
	}
	return "'" + quoted + "'"
}
