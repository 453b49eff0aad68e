package outbox

import (
	"bytes"
	"cmp"
	"context"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/google/uuid"
)

// written is a draft as a row. It names only the columns that have a value: the table may lack the others, or have
// defaults.
type written struct {
	columns []string
	values  []any
}

func (r *written) add(column string, value any) {
	r.columns = append(r.columns, column)
	r.values = append(r.values, value)
}

// encoder turns the drafts of one call into rows. It checks them with the relay's decoder, and so by its rules.
type encoder struct {
	Writer  // with its defaults filled in
	decoder *Decoder
}

// encoder returns an encoder for one call: a copy of the writer with its defaults filled in, and a decoder, with which
// it checks each draft as the relay will check the row.
func (w *Writer) encoder() (*encoder, error) {
	e := &encoder{Writer: *w}
	e.Table = cmp.Or(e.Table, Table{Schema: "public", Name: "outbox"})
	e.PayloadType = cmp.Or(e.PayloadType, DefaultPayloadType)
	e.MaxBytes = cmp.Or(e.MaxBytes, DefaultMessageBytes)
	e.Layout.Subject = cmp.Or(e.Template, e.Layout.Subject)
	if e.Table.Name == "" {
		return nil, fmt.Errorf("schema %q without a table: %w", e.Table.Schema, ErrTable)
	}
	if !slices.Contains(PayloadTypes(), e.PayloadType) {
		return nil, fmt.Errorf("payload type %q: %w", e.PayloadType, ErrPayloadType)
	}
	e.decoder = NewDecoder(nil, e.Layout)
	// Give the decoder a small buffer for header values. By itself it allocates arenaBytes, too much for a few events.
	e.decoder.text.b.Grow(128 * len(e.decoder.headers))
	return e, nil
}

// row turns a draft into the columns and values of an INSERT. It first completes d with an id and the injected headers.
// The values also go into the decoder's cells, where check applies the relay's rules to them.
func (e *encoder) row(ctx context.Context, d *Draft) (written, error) {
	if d.ID == "" && !e.DefaultID {
		id, err := uuid.NewV7()
		if err != nil {
			return written{}, fmt.Errorf("make an id: %w", err)
		}
		d.ID = id.String()
	}
	if e.Inject != nil {
		all := Carrier{}
		e.Inject(ctx, all)
		maps.Copy(all, d.Headers)
		d.Headers = all
	}
	clear(e.decoder.cells)
	most := len(e.decoder.event) + len(d.Columns)
	r := written{columns: make([]string, 0, most), values: make([]any, 0, most)}
	if err := e.addFields(&r, d); err != nil {
		return r, err
	}
	if err := e.addColumns(&r, d); err != nil {
		return r, err
	}
	return r, e.check(d)
}

// addFields adds the draft's payload to the row r, and its id, topic, aggregate id, sequence and headers unless they
// are empty. It also puts each into the decoder's cell for its column, as the text that the relay will read, for check.
func (e *encoder) addFields(r *written, d *Draft) error {
	texts := fieldTexts(d)
	cells := e.decoder.cells
	for field, at := range e.decoder.event { // at is the index of the field's column, in names and in cells
		switch column, text := e.decoder.names[at], texts[field]; {
		case field == fieldPayload:
			cells[at] = d.Payload
			r.add(column, e.payloadArgument(d.Payload))
		case text == "": // the INSERT omits the column
		case column == "":
			return fmt.Errorf("the layout has no column for its %s", eventColumns()[field])
		case cells[at] == nil:
			cells[at] = []byte(text)
			r.add(column, text)
		case string(cells[at]) != text: // one column for two parts
			return fmt.Errorf("column %q cannot hold both %q and its %s %q", column, cells[at], eventColumns()[field], text)
		}
	}
	if at := e.decoder.event[fieldID]; cells[at] == nil {
		cells[at] = []byte(uuid.Max.String()) // the table will give the id; the check needs one in its place
	}
	return nil
}

// fieldTexts returns the text of each field of a draft but the payload, "" for one that is not set.
func fieldTexts(d *Draft) [fieldHeaders + 1]string {
	texts := [fieldHeaders + 1]string{fieldID: d.ID, fieldTopic: d.Topic, fieldAggregateID: d.AggregateID}
	if d.Sequence != 0 {
		texts[fieldSequence] = strconv.FormatInt(d.Sequence, 10)
	}
	if len(d.Headers) > 0 {
		headers, _ := json.Marshal(d.Headers) // a map of strings has no error
		texts[fieldHeaders] = string(headers)
	}
	return texts
}

// addColumns adds Draft.Columns to the row r, except for a column that a field of the draft has set already. If the
// relay reads a column, its text also goes into the decoder's cell, for check.
func (e *encoder) addColumns(r *written, d *Draft) error {
	if len(d.Columns) == 0 {
		return nil
	}
	for _, column := range slices.Sorted(maps.Keys(d.Columns)) {
		if column == e.Layout.Column(ColumnID) || column == e.Layout.Column(ColumnPayload) {
			return fmt.Errorf("column %q is set by Draft.ID or Draft.Payload, not by Draft.Columns", column)
		}
		if slices.Contains(r.columns, column) {
			continue
		}
		r.add(column, d.Columns[column])
		if at := slices.Index(e.decoder.names, column); at >= 0 {
			text, err := argumentText(d.Columns[column])
			if err != nil {
				return fmt.Errorf("column %q: %w", column, err)
			}
			e.decoder.cells[at] = text
		}
	}
	return nil
}

// argumentText returns what the relay will read for an argument, nil for NULL. It is exact for strings, integers and
// UUIDs; the text of other values depends on the column's type.
func argumentText(argument any) ([]byte, error) {
	value, err := driver.DefaultParameterConverter.ConvertValue(argument)
	if err != nil { // a map or a struct, which pgx sends as JSON
		return json.Marshal(argument)
	}
	if raw, is := value.([]byte); is || value == nil { // raw is nil for NULL
		return raw, nil
	}
	return fmt.Append([]byte{}, value), nil // not nil, even for an empty string
}

// unsetColumnError is the name of a column that the subject needs and a draft does not set.
type unsetColumnError string

func (e unsetColumnError) Error() string {
	return fmt.Sprintf("the subject needs column %q: set it in Draft.Columns", string(e))
}

func (unsetColumnError) Unwrap() error { return ErrTemplate }

// check returns a *PoisonError if the relay could never store the draft, whose values addFields and addColumns have put
// into the decoder's cells. Its limit on the size leaves room for what jsonb adds to the payload. If the subject needs
// a column that the draft does not set, the error is an unsetColumnError.
func (e *encoder) check(d *Draft) error {
	if err := e.completeCells(d); err != nil {
		return err
	}
	ev := e.event(d)
	most := e.MaxBytes
	if e.PayloadType == "jsonb" {
		most -= jsonbGrowth(d.Payload)
	}
	// The limit is at least 1, because 0 would mean that there is none.
	if err := ev.Check(Limits{MessageBytes: max(most, 1), OriginBytes: maxOriginBytes}); err != nil {
		return adviseOnCopiedHeaders(err, d.Headers)
	}
	return nil
}

// adviseOnCopiedHeaders says what to write instead if err refuses headers with a reserved name. A handler gets such
// headers when it copies all those of a consumed message into its follow-up event.
func adviseOnCopiedHeaders(err error, headers Carrier) error {
	poison, is := errors.AsType[*PoisonError](err)
	if !is || poison.Part != ColumnHeaders || !slices.ContainsFunc(headers.Keys(), reservedHeader) {
		return err
	}
	return fmt.Errorf("%w; copy only your own headers from a consumed message, as in "+
		`outbox.Carrier{"Correlation-Id": m.Header.Get("Correlation-Id")}, and let Writer.Inject add the trace`, err)
}

// completeCells handles the columns that a template uses, and that neither Draft.Columns nor a part of the event fills.
// {schema} and {table} get the table's own names. Any other is an error in the subject, and stays NULL in a header.
func (e *encoder) completeCells(d *Draft) error {
	dec := e.decoder
	for at, column := range dec.names {
		_, given := d.Columns[column]
		if given || slices.Contains(dec.event[:], at) { // the cell is filled, or NULL
			continue
		}
		if slices.Contains(ownNames(), column) {
			dec.cells[at] = []byte(cmp.Or(e.Table.own(column), "public")) // only the server knows the search_path
			continue
		}
		inSubject := slices.ContainsFunc(dec.parts, func(p templatePart) bool { return p.field == at })
		if inSubject {
			return unsetColumnError(column)
		}
	}
	return nil
}

// event builds the draft's event from the decoder's cells, as the relay will, with a fault if it has any.
func (e *encoder) event(d *Draft) Event {
	dec := e.decoder
	cell := func(field int) []byte { return dec.cells[dec.event[field]] }
	ev := Event{
		ID:          string(cell(fieldID)),
		AggregateID: string(cell(fieldAggregateID)),
		Sequence:    string(cell(fieldSequence)),
		Payload:     d.Payload,
	}
	for name, value := range d.Headers {
		if !utf8.ValidString(name + value) { // JSON has replaced the bad bytes
			ev.fault = fmt.Sprintf("the header %q is not UTF-8", name)
		}
	}
	subjectFault := dec.subject(&ev) // also sets ev.Subject
	ev.judge(subjectFault, cell(fieldHeaders))
	for _, h := range dec.headers {
		dec.header(&ev, h)
	}
	return ev
}

// jsonbGrowth returns by how many bytes a JSON text may grow in a column of type jsonb. PostgreSQL adds a blank after
// each colon and comma, and writes all digits of a number: 1e100000 has a hundred thousand.
func jsonbGrowth(text []byte) (n int) {
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"': // skip the string
			i += stringBytes(text[i:]) - 1
		case c == ':', c == ',':
			n++
		case (c == 'e' || c == 'E') && i > 0 && text[i-1] >= '0' && text[i-1] <= '9': // a number's exponent
			n += exponent(text[i+1:])
		}
	}
	return n
}

// exponent reads the digits at the beginning of a text, after any sign. Against an overflow it stops once the number
// exceeds 2^20; PostgreSQL accepts less.
func exponent(text []byte) (n int) {
	for _, d := range bytes.TrimLeft(text, "+-") {
		if d < '0' || d > '9' || n > 1<<20 {
			break
		}
		n = 10*n + int(d-'0')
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
		i += end + 1 // just after the quote
		before := text[1 : i-1]
		backslashes := len(before) - len(bytes.TrimRight(before, `\`))
		if backslashes%2 == 0 { // an odd number of them escapes the quote
			return i
		}
	}
}

// maxOriginBytes is the length of the longest origin: a slot's name, an @, and a system identifier.
const maxOriginBytes = 63 + 1 + 20
