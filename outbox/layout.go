package outbox

import (
	"cmp"
	"errors"
	"slices"
	"strings"
)

// Layout tells how the rows of an outbox table become messages. The zero value fits relay's own table.
type Layout struct {
	Subject Template // zero: DefaultTemplate
	columns list[renamed]
	headers list[headerTemplate]
}

// renamed is the column of a part that has another name; "": the table has none.
type renamed struct{ part, column string }

// headerTemplate makes a message header from constant text and columns. A row with NULL in one of the columns gets no
// such header.
type headerTemplate struct {
	text  string // as it was given
	name  string
	parts []templatePart
}

// ErrLayout is the error of a malformed column.
var ErrLayout = errors.New("want part=column with one of the parts " + strings.Join(Parts(), ", "))

var errHeader = errors.New("want Name=text, with columns in braces, like Tenant={tenant_id}")

// Parts returns the names of the parts of an event, which are also the names of their columns in relay's own table.
func Parts() []string { return append(eventColumns(), ColumnCreatedAt) }

// DebeziumLayout is the layout of a table for the outbox event router of Debezium.
func DebeziumLayout() Layout {
	return Layout{
		Subject: Template{text: "outbox.event.{topic}", parts: listOf(templatePart{text: "outbox.event."}, templatePart{column: ColumnTopic})},
		columns: listOf(renamed{ColumnTopic, "aggregatetype"}, renamed{ColumnAggregateID, "aggregateid"}),
	}
}

// WithColumn returns the layout with a column for a part, given as part=column.
func (l Layout) WithColumn(text string) (Layout, error) {
	part, column, given := strings.Cut(text, "=")
	if !given || !slices.Contains(Parts(), part) {
		return l, ErrLayout
	}
	// An empty column says that the table lacks the part. It can lack the topic, which only templates use.
	indispensable := slices.Contains(RequiredColumns(), part) && part != ColumnTopic
	if column == "" && indispensable {
		return l, ErrLayout
	}
	l.columns = l.columns.with(renamed{part, column})
	return l, nil
}

// WithHeader returns the layout with a further header, given as Name=text with {column} in the text.
func (l Layout) WithHeader(text string) (Layout, error) {
	name, value, given := strings.Cut(text, "=")
	if !given {
		return l, errHeader
	}
	if fault := headerNameFault(name); fault != "" {
		return l, errors.New(fault)
	}
	parts, ok := parseParts(value)
	if !ok {
		return l, errHeader
	}
	var example strings.Builder // with an x for each column: its faults are those of every row
	for _, p := range parts {
		example.WriteString(cmp.Or(p.text, "x"))
	}
	if fault := valueFault(`the header "`+name+`"`, example.String()); fault != "" {
		return l, errors.New(fault)
	}
	l.headers = l.headers.with(headerTemplate{text: text, name: name, parts: parts})
	return l, nil
}

// WithIDHeader returns the layout with the event's id in [HeaderID], too.
func (l Layout) WithIDHeader() Layout {
	l.headers = l.headers.with(headerTemplate{name: HeaderID, parts: []templatePart{{column: ColumnID}}})
	return l
}

// Headers returns the layout's headers as [Layout.WithHeader] takes them.
func (l Layout) Headers() (texts []string) {
	for _, h := range l.headers.all() {
		if h.name != HeaderID {
			texts = append(texts, h.text)
		}
	}
	return texts
}

// Column returns the table's column for a part of an event, "" if the table has none.
func (l Layout) Column(part string) string {
	for _, r := range slices.Backward(l.columns.all()) { // the last one given wins
		if r.part == part {
			return r.column
		}
	}
	return part
}

// named returns the column that a template means: that of a part, or else the column with this name.
func (l Layout) named(name string) string { return cmp.Or(l.Column(name), name) }

// templated returns the names in the templates of subject and headers.
func (l Layout) templated() []string {
	all := l.Subject.orDefault().Columns()
	for _, h := range l.headers.all() {
		for _, p := range h.parts {
			if p.column != "" {
				all = append(all, p.column)
			}
		}
	}
	return all
}

// Required returns the columns without which no row can become a message: id, payload, and those that the templates of
// subject and headers use. {schema} and {table} need no column.
func (l Layout) Required() []string {
	all := []string{l.Column(ColumnID), l.Column(ColumnPayload)}
	for _, name := range l.templated() {
		if !slices.Contains(ownNames(), name) {
			all = append(all, l.named(name))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// fitsOwnTable reports whether the layout works on a table of [DDL]: it renames no column, and requires no further one.
func (l Layout) fitsOwnTable() bool {
	further := func(column string) bool { return !slices.Contains(Parts(), column) }
	return len(l.columns.all()) == 0 && !slices.ContainsFunc(l.Required(), further)
}

// furtherSubjectColumns returns the columns that the subject requires, and that are no part of an event.
func (l Layout) furtherSubjectColumns() []string {
	return slices.DeleteFunc(l.Subject.Columns(), func(name string) bool {
		return slices.Contains(Parts(), name) || slices.Contains(ownNames(), name)
	})
}

// Optional returns the columns that go into the message if the table has them: those of an event's parts that are not
// [Layout.Required], and schema and table if a template uses them. Without such a column, {schema} and {table} stand
// for the table's own names.
func (l Layout) Optional() []string {
	var all []string
	for _, part := range eventColumns() {
		if column := l.Column(part); column != "" && !slices.Contains(l.Required(), column) {
			all = append(all, column)
		}
	}
	for _, name := range ownNames() {
		if slices.Contains(l.templated(), name) && !slices.Contains(l.Required(), name) && !slices.Contains(all, name) {
			all = append(all, name)
		}
	}
	return all
}

// ownNames are the names that stand for the table's own schema and name in a template, unless the table has such a
// column.
func ownNames() []string { return []string{"schema", "table"} }

// own returns the value of one of ownNames.
func (t Table) own(name string) string {
	if name == "schema" {
		return t.Schema
	}
	return t.Name
}
