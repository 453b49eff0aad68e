package outbox

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// DefaultTemplate is the subject template of a relay that is given none.
const DefaultTemplate = "outbox.{topic}"

// MaxSubjectBytes is the longest subject. NATS closes the connection when a whole protocol line has more than 4096
// bytes, and would do so at each attempt. A subject of more than a few dozen bytes is a mistake anyway.
const MaxSubjectBytes = 1024

// ErrTemplate is the error of a subject template that cannot be used.
var ErrTemplate = errors.New("want a subject, with any columns in braces, like " + DefaultTemplate)

// Template makes the subject of a row from constant text and columns. Make one with ParseTemplate.
type Template struct {
	parts list[templatePart]
	text  string
}

type templatePart struct {
	text   string // constant, if column is empty
	column string
	field  int // of a Decoder; -1 for a constant text

	partitions int // if not 0, the part is the event's partition among so many, and text is an example
}

// isConstant reports whether a part of a Decoder's template reads no column.
func (p templatePart) isConstant() bool { return p.field < 0 }

// ParseTemplate reads a template like "orders.{topic}.{aggregate_id}". Its constant text must be legal in a subject.
// It needs no column. {partition:16} stands for one of 16 numbers, which is the same for all events of an aggregate
// ([PartitionOf]); {partition} is a column like any other.
func ParseTemplate(s string) (Template, error) {
	parts, ok := parseParts(s)
	if !ok {
		return Template{}, fmt.Errorf("subject template %q: %w", s, ErrTemplate)
	}
	if fault := readPartitions(parts); fault != "" {
		return Template{}, fmt.Errorf("subject template %q: %w", s, fmt.Errorf("%s: %w", fault, ErrTemplate))
	}
	t := Template{text: s, parts: listOf(parts...)}
	example := "" // a subject with an x for each column: its faults are those of every subject
	for _, p := range t.parts.all() {
		example += cmp.Or(p.text, "x")
	}
	if fault := subjectFault(example); fault != "" {
		return Template{}, fmt.Errorf("subject template %q: %w", s, fmt.Errorf("%s: %w", fault, ErrTemplate))
	}
	return t, nil
}

// parseParts splits a text into constant texts and columns in braces.
func parseParts(s string) (parts []templatePart, ok bool) {
	for s != "" {
		text, after, open := strings.Cut(s, "{")
		if strings.Contains(text, "}") {
			return nil, false
		}
		if text != "" {
			parts = append(parts, templatePart{text: text})
		}
		if !open {
			break
		}
		column, rest, closed := strings.Cut(after, "}")
		if !closed || column == "" || strings.Contains(column, "{") {
			return nil, false
		}
		parts = append(parts, templatePart{column: column})
		s = rest
	}
	return parts, true
}

// orDefault returns DefaultTemplate for the zero value.
func (t Template) orDefault() Template {
	if t.text == "" {
		return Template{text: DefaultTemplate, parts: listOf(templatePart{text: "outbox."}, templatePart{column: ColumnTopic})}
	}
	return t
}

// String returns the template as it was parsed.
func (t Template) String() string { return t.text }

// Columns returns the template's columns, each once.
func (t Template) Columns() []string {
	var names []string
	for _, p := range t.parts.all() {
		if p.column != "" && !slices.Contains(names, p.column) {
			names = append(names, p.column)
		}
	}
	return names
}

// Prefix returns the constant text before the first column: "outbox." for "outbox.{topic}".
func (t Template) Prefix() string {
	if parts := t.parts.all(); len(parts) > 0 && parts[0].column == "" && parts[0].partitions == 0 {
		return parts[0].text
	}
	return ""
}

// tokenFault returns why a column's value cannot be part of a subject, or "". last means that the column ends the
// template.
func tokenFault[T string | []byte](column string, last bool, value T) string {
	if column == ColumnTopic { // a topic may have dots, and Decoder.subject reports an empty one
		return ""
	}
	if len(value) == 0 {
		return fmt.Sprintf("its column %q is NULL or empty, but part of the subject", column)
	}
	if last {
		return ""
	}
	// A dot would shift the tokens that follow, so a writer could publish to the subject of somebody else.
	for i := range len(value) {
		if value[i] == '.' {
			return fmt.Sprintf("its column %q has a dot, but is one token of the subject", column)
		}
	}
	return ""
}

// subjectFault returns why a subject can never be published, or "". The client library refuses only blanks. The server
// stores wildcards literally, closes the connection for long lines, and does not answer to empty tokens.
func subjectFault(s string) string {
	switch {
	case s == "":
		return "the subject is empty"
	case len(s) > MaxSubjectBytes:
		return fmt.Sprintf("the subject has %d bytes, over the limit of %d", len(s), MaxSubjectBytes)
	case strings.HasPrefix(s, "$"), s == "_INBOX", strings.HasPrefix(s, "_INBOX."):
		return "the subject starts with $ or _INBOX, which belong to NATS itself"
	case !utf8.ValidString(s):
		return "the subject is not UTF-8"
	}
	if i := strings.IndexAny(s, blanks+"\r\n\x00"); i >= 0 {
		return fmt.Sprintf("the subject has a blank or control byte (0x%02x) at byte %d", s[i], i)
	}
	for token := range strings.SplitSeq(s, ".") {
		switch token {
		case "":
			return "the subject has an empty token"
		case "*", ">":
			return "the subject has a wildcard as a token"
		}
	}
	return ""
}

// subject sets ev.Subject from the subject's template and the current row (d.cells). It returns why that subject cannot
// be published, or "". d.subjects caches each distinct subject with its fault, which saves the check and an allocation.
func (d *Decoder) subject(ev *Event) string {
	d.scratch = d.scratch[:0]
	fault := ""
	for i, p := range d.parts {
		if p.partitions > 0 {
			d.scratch = strconv.AppendInt(d.scratch, int64(PartitionOf(cmp.Or(ev.AggregateID, ev.ID), p.partitions)), 10)
			continue
		}
		if p.isConstant() {
			d.scratch = append(d.scratch, p.text...)
			continue
		}
		d.scratch = append(d.scratch, d.cells[p.field]...)
		fault = cmp.Or(fault, tokenFault(p.column, i == len(d.parts)-1, d.cells[p.field]))
	}
	s, ok := d.subjects[string(d.scratch)]
	if !ok {
		s.text = string(d.scratch)
		s.fault = subjectFault(s.text)
		const remembered = 4096 // subjects; a template with an aggregate id makes any number of them
		if len(d.subjects) >= remembered {
			clear(d.subjects)
		}
		d.subjects[s.text] = s
	}
	ev.Subject = s.text
	if d.topical && len(d.cells[d.event[fieldTopic]]) == 0 {
		return "its topic is NULL or empty"
	}
	return cmp.Or(fault, s.fault)
}
