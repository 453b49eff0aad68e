package outbox

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// ErrMessage is the error of a malformed pgoutput message.
var ErrMessage = errors.New("malformed pgoutput message")

// TableError means that rows of the outbox table can no longer be decoded.
type TableError struct {
	Table  Table
	Reason string
}

func (e *TableError) Error() string { return fmt.Sprintf("outbox table %s: %s", e.Table, e.Reason) }

const byteaOID, oidOID = 17, 26 // pg_type.dat

// LeftOut replaces the type of a column in an Insert message if the column has more than [Decoder.MostBytes]. Its
// length follows, and its value is left out.
const LeftOut = 'L'

// maxPayloadBytes is the largest payload that a stream in files takes, whatever the servers are configured to allow.
const maxPayloadBytes = 32 << 20

// The parts of an event that come from one column each, in the order of eventColumns.
const (
	fieldID = iota
	fieldTopic
	fieldPayload
	fieldAggregateID
	fieldSequence
	fieldHeaders
)

// Decoder turns pgoutput's Relation and Insert messages (protocol 1, text format) into events. It finds the columns by
// name, from the last Relation message before the row, and skips columns that no event needs. It is owned by one
// goroutine.
//
// https://www.postgresql.org/docs/current/protocol-logicalrep-message-formats.html
type Decoder struct {
	tables  []Table
	known   map[uint32]Table // the outbox tables by their OIDs
	layout  Layout
	names   []string              // of the columns that events need
	event   [fieldHeaders + 1]int // the columns of the parts of an event, as indexes of names
	parts   []templatePart        // of the subject, with their columns
	topical bool                  // the subject has the topic
	headers []headerTemplate      // with their columns

	resolver  func(Source) (Table, error)
	relations map[uint32]*relation
	cells     [][]byte // of the current row, as names; nil is NULL
	subjects  map[string]subject
	scratch   []byte
	text      textArena
	raw       byteArena
	lines     headerArena
}

type relation struct {
	table  *Table   // events share it
	fields []uint16 // by column: 1 + its index in names, 0 if no event needs the column
	stamp  int      // 1 + the index of the column created_at, 0 if there is none
	own    []cell   // {schema} and {table}, if the table has no such columns
	bytea  bool     // the payload is bytea
	poison string   // why none of its events can be stored
	fault  error    // why its rows cannot be decoded

	source     *Source // nil for one of the decoder's tables
	unresolved bool    // the resolver decides at the next row
	skipped    bool    // its last decision
}

// needs reports whether the relation has a column with this index, and its events need it.
func (rel *relation) needs(column int) bool {
	if column >= len(rel.fields) {
		return false
	}
	isCreatedAt := column+1 == rel.stamp
	return rel.fields[column] != 0 || isCreatedAt
}

// cell is a value that all rows of a table have.
type cell struct {
	field int // index of names
	value []byte
}

type subject struct{ text, fault string }

// NewDecoder returns a decoder for the rows of some tables. It lists the columns that the layout needs, for the parts
// of an event and for the templates of subject and headers, so that a row's values are later found by their index in
// that list.
func NewDecoder(tables []Table, layout Layout) *Decoder {
	layout.Subject = layout.Subject.orDefault()
	d := &Decoder{tables: tables, layout: layout, topical: slices.Contains(layout.Subject.Columns(), ColumnTopic)}
	for i, part := range eventColumns() {
		d.event[i] = d.need(layout.Column(part))
	}
	d.parts = d.needAll(layout.Subject.parts.all())
	for _, h := range layout.headers.all() {
		d.headers = append(d.headers, headerTemplate{name: h.name, parts: d.needAll(h.parts)})
	}
	d.cells = make([][]byte, len(d.names))
	d.Reset()
	return d
}

// need returns the index of a column in names. A column without a name is in no table, so its value is always NULL.
func (d *Decoder) need(column string) int {
	if i := slices.Index(d.names, column); i >= 0 {
		return i
	}
	d.names = append(d.names, column)
	return len(d.names) - 1
}

// needAll adds the columns of a template to d.names, the columns that the decoder reads from each row. It returns a
// copy of the template's parts, in which field is the column's index in d.names, or -1 for a part without a column.
func (d *Decoder) needAll(parts []templatePart) []templatePart {
	parts = slices.Clone(parts)
	for i, p := range parts {
		parts[i].field = -1
		if p.column != "" {
			parts[i].field = d.need(d.layout.named(p.column))
		}
	}
	return parts
}

// Know takes the OID of an outbox table, whose rows under any other name are then an error. Without it, the resolver
// decides about them.
//
// Deprecated: Use [Decoder.Resolve], whose resolver gets the OID, and can also accept the rows under a former name.
func (d *Decoder) Know(oid uint32, table Table) { d.known[oid] = table }

// Reset forgets the tables of an earlier session.
func (d *Decoder) Reset() {
	d.known = make(map[uint32]Table)
	d.relations = make(map[uint32]*relation)
	d.subjects = make(map[string]subject)
}

// Relation reads a Relation message, which describes a table, and remembers by its OID where the columns that events
// need are in its rows. It returns an error only for a malformed message. If a required column is missing, or an outbox
// table was renamed, Insert returns that error at the next row. About a table that is not among the decoder's, the
// resolver decides at its next row.
func (d *Decoder) Relation(data []byte) error {
	r := reader{b: data}
	r.bytes(1) // the message's type
	oid := r.uint32()
	table := Table{Schema: r.string(), Name: r.string()}
	r.bytes(1) // replica identity
	columns := int(r.uint16())
	if r.bad {
		return fmt.Errorf("relation: %w", ErrMessage)
	}
	listed := slices.ContainsFunc(d.tables, func(t Table) bool { return t.Includes(table) })
	if old, known := d.known[oid]; known && !listed {
		d.relations[oid] = &relation{fault: &TableError{Table: old, Reason: fmt.Sprintf("it was renamed to %s", table)}}
		return nil
	}
	rel := &relation{fields: make([]uint16, columns)}
	missing := d.layout.Required()
	var present []string
	for i := range columns {
		r.bytes(1) // flags
		column := r.string()
		typ := r.uint32()
		r.bytes(4) // type modifier
		d.noteColumn(rel, i, column, typ)
		present = append(present, column)
		missing = slices.DeleteFunc(missing, func(m string) bool { return m == column })
	}
	if r.bad {
		return fmt.Errorf("relation %s: %w", table, ErrMessage)
	}
	if len(missing) > 0 {
		reason := fmt.Sprintf("the column %q is missing in a pending row, which has only %s", missing[0], strings.Join(present, ", "))
		rel.fault = &TableError{Table: table, Reason: reason}
	}
	if !listed {
		rel.source = &Source{Name: table, OID: oid, Fits: len(missing) == 0}
		rel.unresolved = true
	}
	d.assign(rel, table)
	d.relations[oid] = rel
	return nil
}

// noteColumn notes in rel what events need of its column with index i, which has the given name and type.
func (d *Decoder) noteColumn(rel *relation, i int, name string, typ uint32) {
	// rel.fields and rel.stamp hold an index plus 1, so that 0 means none.
	if name == d.layout.Column(ColumnCreatedAt) {
		rel.stamp = i + 1
	}
	field := slices.Index(d.names, name)
	if field < 0 {
		return
	}
	rel.fields[i] = uint16(field + 1)
	if field != d.event[fieldPayload] {
		return
	}
	switch typ {
	case byteaOID:
		rel.bytea = true
	case oidOID:
		rel.poison = "its payload is a large object, of which PostgreSQL publishes only the OID"
	}
}

// assign makes the rows of a relation events of a table.
func (d *Decoder) assign(rel *relation, table Table) {
	rel.table = &table
	rel.own = nil
	for _, name := range ownNames() {
		if field := slices.Index(d.names, name); field >= 0 && !slices.Contains(rel.fields, uint16(field+1)) {
			rel.own = append(rel.own, cell{field, []byte(table.own(name))})
		}
	}
}

// Insert decodes an Insert message into ev, except for position and commit time. It reports false for a row of another
// table. The error is a *TableError, the resolver's, or wraps ErrMessage. An event that can never be stored is no error
// here: Event.Check finds it.
func (d *Decoder) Insert(data []byte, ev *Event) (bool, error) {
	r := reader{b: data}
	r.bytes(1) // the message's type
	rel := d.relations[r.uint32()]
	if r.bad {
		return false, fmt.Errorf("insert: %w", ErrMessage)
	}
	if rel != nil && rel.unresolved {
		if err := d.resolve(rel); err != nil {
			return false, err
		}
	}
	if rel == nil || rel.skipped {
		return false, nil
	}
	if rel.fault != nil {
		return false, rel.fault
	}
	createdAt, fault, ok := d.readCells(&r, rel)
	if !ok {
		return false, fmt.Errorf("insert into %s: %w", rel.table, ErrMessage)
	}
	return true, d.fill(rel, ev, fault, createdAt)
}

// readCells reads the columns of an Insert message into d.cells, and returns the text of created_at. fault is why the
// event can never be stored, if the relation or a column's size shows that. ok is false for a malformed message.
func (d *Decoder) readCells(r *reader, rel *relation) (createdAt []byte, fault string, ok bool) {
	clear(d.cells)
	for _, own := range rel.own { // the values of {schema} and {table}
		d.cells[own.field] = own.value
	}
	fault = rel.poison
	r.bytes(1) // 'N'
	if int(r.uint16()) != len(rel.fields) {
		return nil, "", false
	}
	// field is 1 + the column's index in d.cells, or 0 if no event needs it. rel.stamp is 1 + the index of created_at.
	for i, field := range rel.fields {
		switch r.byte() {
		case 't': // text
			cell := r.bytes(int(r.uint32()))
			if field > 0 {
				d.cells[field-1] = cell
			}
			if i+1 == rel.stamp {
				createdAt = cell
			}
		case LeftOut: // a value too long for any event, of which the session has kept only the length
			if n := r.uint32(); field > 0 {
				fault = fmt.Sprintf("its column %q has %d bytes of text, more than any message can have", d.names[field-1], n)
			}
		case 'n': // NULL
		default: // an insert has no unchanged values, and the session asks for no binary ones
			r.bad = true
		}
		if r.bad {
			return nil, "", false
		}
	}
	return createdAt, fault, true
}

// MostBytes returns the longest text that a column can have if the event can be stored, so that the reader of a large
// row can discard a longer one. It returns 0 for a column that no event needs. column is an index in the relation oid.
func (d *Decoder) MostBytes(oid uint32, column int) int {
	rel := d.relations[oid]
	if rel == nil || !d.mayDeliver(rel) || !rel.needs(column) {
		return 0
	}
	switch int(rel.fields[column]) - 1 { // the column's index in d.names, as d.event has it for each part
	case d.event[fieldPayload]:
		if rel.bytea {
			return len(`\x`) + 2*maxPayloadBytes
		}
		return maxPayloadBytes
	case d.event[fieldHeaders]:
		return maxHeadersText
	}
	return MaxHeaderBytes // any other column goes at most into a header or the subject
}

// fill makes ev the event of the current row, whose values are in d.cells: it sets ids, subject, headers and payload,
// as copies that outlast the message. fault is why the event can never be stored, if that is known already. The error
// is for a malformed bytea payload.
func (d *Decoder) fill(rel *relation, ev *Event, fault string, createdAt []byte) error {
	*ev = Event{
		Table:       rel.table,
		fault:       fault,
		stamp:       StampOf(createdAt),
		createdAt:   parseTimestamp(createdAt),
		ID:          d.text.string(d.cells[d.event[fieldID]]),
		AggregateID: d.text.string(d.cells[d.event[fieldAggregateID]]),
		Sequence:    d.text.string(d.cells[d.event[fieldSequence]]),
	}
	ev.judge(d.subject(ev), d.cells[d.event[fieldHeaders]])
	for _, h := range d.headers {
		d.header(ev, h)
	}
	payload := d.cells[d.event[fieldPayload]]
	if !rel.bytea {
		ev.Payload = append(d.raw.take(len(payload)), payload...)
		return nil
	}
	return d.decodeBytea(ev, payload)
}

// decodeBytea sets ev.Payload from the hexadecimal text of a bytea. NULL gives an empty payload.
func (d *Decoder) decodeBytea(ev *Event, payload []byte) error {
	digits, ok := bytes.CutPrefix(payload, []byte(`\x`)) // the session asks for this format
	if !ok && len(payload) > 0 {
		return fmt.Errorf("bytea: %w", ErrMessage)
	}
	var err error
	if ev.Payload, err = hex.AppendDecode(d.raw.take(len(digits)/2), digits); err != nil {
		return fmt.Errorf("bytea: %w", ErrMessage)
	}
	return nil
}
