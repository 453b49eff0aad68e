package outbox

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/google/uuid"
)

// written is a draft as a row of the table: a value for each of eventColumns, nil for NULL.
type written [fieldHeaders + 1]any

// column returns the text of a column that a subject can name.
func (w *Writer) column(d *Draft, name string) (text string, known bool) {
	switch name {
	case ColumnID:
		return d.ID, true
	case ColumnTopic:
		return d.Topic, true
	case ColumnAggregateID:
		return d.AggregateID, true
	case ColumnSequence:
		return d.sequence(), true
	}
	return w.Table.own(name), slices.Contains(ownNames(), name)
}

func (d *Draft) sequence() string {
	if d.Sequence == 0 {
		return ""
	}
	return strconv.FormatInt(d.Sequence, 10)
}

// row completes a draft, checks it, and returns it as a row.
func (w *Writer) row(ctx context.Context, d *Draft) (r written, err error) {
	switch {
	case d.ID == "" && w.DefaultID:
		d.ID = uuid.Max.String() // for the check
		defer func() { d.ID, r[fieldID] = "", nil }()
	case d.ID == "":
		id, err := uuid.NewV7()
		if err != nil {
			return r, fmt.Errorf("make an id: %w", err)
		}
		d.ID = id.String()
	}
	if w.Inject != nil {
		all := Carrier{}
		w.Inject(ctx, all)
		maps.Copy(all, d.Headers)
		d.Headers = all
	}
	var headers []byte
	if len(d.Headers) > 0 {
		headers, _ = json.Marshal(d.Headers) // a map of strings has no error
	}
	if err := w.check(d, headers); err != nil {
		return r, err
	}
	r = written{d.ID, d.Topic, d.Payload, orNull(d.AggregateID), orNull(d.sequence()), orNull(string(headers))}
	if w.PayloadType != "bytea" {
		r[fieldPayload] = string(d.Payload)
	}
	return r, nil
}

func orNull(s string) any {
	if s == "" {
		return nil
	}
	return s
}

// check applies the relay's rules to the event that the relay will decode from the row.
func (w *Writer) check(d *Draft, headers []byte) error {
	subject, fault := w.subject(d)
	e := Event{ID: d.ID, Subject: subject, AggregateID: d.AggregateID, Sequence: d.sequence(), Payload: d.Payload}
	for name, value := range d.Headers {
		if !utf8.ValidString(name + value) { // JSON has replaced the bad bytes
			e.fault = fmt.Sprintf("the header %q is not UTF-8", name)
		}
	}
	fault = cmp.Or(fault, subjectFault(subject))
	if d.Topic == "" {
		fault = "its topic is NULL or empty"
	}
	e.judge(fault, headers)
	most := w.MaxBytes
	if w.PayloadType == "jsonb" {
		most -= jsonbGrowth(d.Payload)
	}
	return e.Check(Limits{MessageBytes: max(most, 1), OriginBytes: maxOriginBytes})
}

// jsonbGrowth returns by how many bytes a JSON text may grow in a column of type jsonb. PostgreSQL adds a blank after each
// colon and comma, and writes all digits of a number: 1e100000 has a hundred thousand.
func jsonbGrowth(text []byte) (n int) {
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			i += stringBytes(text[i:]) - 1
		case c == ':', c == ',':
			n++
		case (c == 'e' || c == 'E') && i > 0 && text[i-1] >= '0' && text[i-1] <= '9':
			exponent := 0
			for _, d := range bytes.TrimLeft(text[i+1:], "+-") {
				if d < '0' || d > '9' || exponent > 1<<20 { // PostgreSQL accepts less
					break
				}
				exponent = 10*exponent + int(d-'0')
			}
			n += exponent
		}
	}
	return n
}

// stringBytes returns the length of the JSON string at the beginning of a text, with its quotes.
func stringBytes(text []byte) int {
	for i := 1; ; {
		end := bytes.IndexByte(text[i:], '"')
		if end < 0 {
			return len(text)
		}
		i += end + 1
		before := text[1 : i-1]
		if (len(before)-len(bytes.TrimRight(before, `\`)))%2 == 0 { // an odd number escapes the quote
			return i
		}
	}
}

// maxOriginBytes is the length of the longest origin: a slot's name, an @, and a system identifier.
const maxOriginBytes = 63 + 1 + 20

func (w *Writer) subject(d *Draft) (text, fault string) {
	subject := make([]byte, 0, 64)
	parts := w.Template.parts.all()
	for i, p := range parts {
		subject = append(subject, p.text...)
		if p.column != "" {
			value, _ := w.column(d, p.column)
			subject = append(subject, value...)
			fault = cmp.Or(fault, tokenFault(p.column, i == len(parts)-1, value))
		}
	}
	return string(subject), fault
}
