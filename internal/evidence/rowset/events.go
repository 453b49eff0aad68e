package rowset

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// EventReader reads whole rows as events. It hands them to relay's own decoder in the form of pgoutput, so an event is
// the same on both paths.
type EventReader struct {
	set     *Set
	decoder *outbox.Decoder
	query   string // fetches the wanted rows of all tables: see NewEventReader
	columns int    // the number of columns that the decoder gets

	wanted  []Row    // the rows of the last Ask
	rows    pgx.Rows // the result of the last Ask; nil before the first
	message []byte   // the buffer that insertMessage reuses
}

// Order tells the order in which rows were committed. Without track_commit_timestamp the transaction's age stands in
// for the commit time, and concurrent transactions can swap places.
type Order struct {
	Committed int64 // Unix microseconds; 0 if not known
	Age       int32 // of the subtransaction, in transactions
	// Command is cmin, which counts through all subtransactions. 0 is the first command, or one that WAL replay has lost.
	Command int32
}

// SameTransaction reports whether two rows are taken to be of one transaction. Its subtransactions share the commit
// time and have different ages, so without commit times each counts as a transaction.
func (o Order) SameTransaction(p Order) bool {
	return o.Committed == p.Committed && (o.Committed != 0 || o.Age == p.Age)
}

// Compare orders two rows. Within a transaction only the command counts. Otherwise the earlier commit comes first, and
// then the greater age.
func (o Order) Compare(p Order) int {
	if o.SameTransaction(p) {
		return cmp.Compare(o.Command, p.Command)
	}
	return cmp.Or(cmp.Compare(o.Committed, p.Committed), cmp.Compare(p.Age, o.Age))
}

const eventOID = 1 // of the first outbox table, in the messages for the decoder

// NewEventReader returns a reader of the set's rows.
//
// Its query returns two values for each needed column (see columnsOf), and then five more: the commit time, the
// transaction's age, the command, the OID by which the decoder knows the table, and the row's index.
func (s *Set) NewEventReader() (*EventReader, error) {
	needed := append(s.slot.Layout.Required(), s.slot.Layout.Optional()...)
	if created := s.slot.Layout.Column(outbox.ColumnCreatedAt); !slices.Contains(needed, created) {
		needed = append(needed, created) // for the event's stamp
	}
	r := &EventReader{set: s, decoder: outbox.NewDecoder(s.slot.Tables, s.slot.Layout), columns: len(needed)}
	committed := "0"
	if s.CommitTimes {
		committed = "coalesce((extract(epoch FROM pg_xact_commit_timestamp(o.xmin)) * 1000000)::bigint, 0)"
	}
	selects := make([]string, len(s.Tables))
	for i, from := range s.Tables {
		selected, err := r.columnsOf(from, eventOID+uint32(i), needed)
		if err != nil {
			return nil, err
		}
		selects[i] = fmt.Sprintf("SELECT %s, %s, age(o.xmin), o.cmin, %d", selected, committed, eventOID+i) + from.wantedRow()
	}
	r.query = forEachWanted(selects)
	return r, nil
}

// wantedRow returns the FROM and WHERE clauses of a select for forEachWanted.
func (t *Table) wantedRow() string {
	return " FROM " + t.From.SQL() + " AS o WHERE o.ctid = wanted.place::tid AND o.tableoid = wanted.partition::oid"
}

// forEachWanted returns a query for queryRows, which runs the selects, one for each table, for each wanted row. Its
// last column is the row's index.
func forEachWanted(selects []string) string {
	// OFFSET keeps PostgreSQL from any other plan than to fetch the rows one by one, in the order of the places.
	return `SELECT fetched.*, wanted.number - 1 FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS wanted (place, partition, number)
		CROSS JOIN LATERAL (` + strings.Join(selects, " UNION ALL ") + ` OFFSET 0) AS fetched`
}

// columnsOf tells the decoder the columns of a table, and returns what to select: the text of each needed column, and
// its length. A column that the table does not have is not there for the decoder, and NULL in the rows.
//
// A value that is longer than the decoder accepts is not fetched: its text is NULL, and only its length is returned.
func (r *EventReader) columnsOf(from Table, oid uint32, needed []string) (selected string, err error) {
	columns := make([]slot.Column, len(needed))
	for i, name := range needed {
		if column := from.Catalog.Column(name); column != nil {
			columns[i] = *column
		}
	}
	if err := r.decoder.Relation(relationMessage(oid, from.Table, columns)); err != nil {
		return "", err
	}
	all := make([]string, len(columns))
	for i, column := range columns {
		value := "o." + pgx.Identifier{column.Name}.Sanitize()
		length := "octet_length(" + value + "::text)::bigint"
		switch column.Type {
		case "": // the table has no such column
			all[i] = "NULL::text, NULL::bigint"
			continue
		case "bytea": // its text is \x and two digits for each byte
			length = "2 + 2 * octet_length(" + value + ")::bigint"
		}
		all[i] = fmt.Sprintf("CASE WHEN %s <= %d THEN format('%%s', %s) END, %[1]s", length, r.decoder.MostBytes(oid, i), value)
	}
	return strings.Join(all, ", "), nil
}

// FetchRows is a good number of rows for one query.
const FetchRows = 1000

// Ask starts reading rows, in this order. The connection is busy until Next has reported the end, or Close is called.
func (r *EventReader) Ask(ctx context.Context, rows []Row) {
	r.wanted = rows
	r.rows = r.set.queryRows(ctx, r.query, rows)
}

// queryRows runs a query of forEachWanted. It names each row by its ctid and the OID of its heap.
func (s *Set) queryRows(ctx context.Context, query string, rows []Row) pgx.Rows {
	places := make([]string, len(rows))
	heaps := make([]string, len(rows))
	for i, row := range rows {
		places[i] = row.TID()
		heaps[i] = strconv.FormatUint(uint64(row.Heap), 10)
	}
	result, _ := s.conn.Query(ctx, query, pgx.QueryExecModeExec, places, heaps) // all values as text; result has the error
	return result
}

// Next reads the next row into ev, and returns its index in the rows of Ask. Outside a snapshot it omits rows
// that have changed.
func (r *EventReader) Next(ev *outbox.Event) (index int, o Order, more bool, err error) {
	n := func(text []byte) int64 {
		number, _ := strconv.ParseInt(string(text), 10, 64) // PostgreSQL writes integers
		return number
	}
	for r.rows != nil && r.rows.Next() {
		values := r.rows.RawValues()
		rest := values[2*r.columns:] // the five values after the columns: see NewEventReader
		o = Order{Committed: n(rest[0]), Age: int32(n(rest[1])), Command: int32(n(rest[2]))}
		table := uint32(n(rest[3]))
		index = int(n(rest[4]))
		_, err = r.decoder.Insert(r.insertMessage(table, values), ev)
		// Without a snapshot, another row can have taken the wanted one's ctid. Its id shows that, and it is skipped.
		if err != nil || r.set.query.Consistent || stream.KeyOf(ev.ID) == r.wanted[index].Key {
			return index, o, true, err
		}
	}
	if r.rows != nil && r.rows.Err() != nil {
		err = fmt.Errorf("read rows of the outbox: %w", r.rows.Err())
	}
	return 0, Order{}, false, err
}

// Close ends the present query.
func (r *EventReader) Close() {
	if r.rows != nil {
		r.rows.Close()
	}
}

// Fetch passes the events of rows to visit, each with its index. See also [Query.Brief].
func (s *Set) Fetch(ctx context.Context, rows []Row, visit func(int, Order, *outbox.Event) error) error {
	if len(rows) == 0 || len(s.Tables) == 0 {
		return nil
	}
	if s.afterSnapshot {
		return s.fetchUnchanged(ctx, rows, visit)
	}
	return s.fetch(ctx, rows, visit)
}

// fetchSome is fetch for the rows at some indexes. visit still gets each row's index in rows.
func (s *Set) fetchSome(ctx context.Context, rows []Row, indexes []int, visit func(int, Order, *outbox.Event) error) error {
	if len(indexes) == 0 {
		return nil
	}
	chosen := make([]Row, len(indexes))
	for i, index := range indexes {
		chosen[i] = rows[index]
	}
	return s.fetch(ctx, chosen, func(i int, o Order, ev *outbox.Event) error { return visit(indexes[i], o, ev) })
}

// fetch reads whole rows with one query, and passes the event of each to visit, with its index in rows and its place in
// the order of commits. Without a snapshot it omits the rows that have changed. The event is valid during the call.
func (s *Set) fetch(ctx context.Context, rows []Row, visit func(int, Order, *outbox.Event) error) error {
	r, err := s.NewEventReader()
	if err != nil {
		return err
	}
	defer r.Close()
	r.Ask(ctx, rows)
	var ev outbox.Event
	for read := 0; ; read++ {
		i, order, more, err := r.Next(&ev)
		if err != nil {
			return err
		}
		if !more {
			// A snapshot still has every row that was read in it. If one is not returned, a verdict would omit it.
			if s.query.Consistent && read < len(rows) {
				return fmt.Errorf("PostgreSQL has returned only %d of %d rows", read, len(rows))
			}
			return nil
		}
		if err := visit(i, order, &ev); err != nil {
			return err
		}
	}
}

// The messages of pgoutput: https://www.postgresql.org/docs/current/protocol-logicalrep-message-formats.html

// relationMessage returns the Relation message of pgoutput that describes a table to the decoder. Every column is of
// type text, unless it is a bytea.
func relationMessage(table uint32, name outbox.Table, columns []slot.Column) []byte {
	text := func(b []byte, s string) []byte { return append(append(b, s...), 0) }
	b := binary.BigEndian.AppendUint32([]byte{'R'}, table)
	b = text(text(b, name.Schema), name.Name)
	b = binary.BigEndian.AppendUint16(append(b, 'd'), uint16(len(columns))) // 'd': the default replica identity
	for _, c := range columns {
		oid := uint32(pgtype.TextOID)
		if c.Type == "bytea" {
			oid = pgtype.ByteaOID
		}
		b = binary.BigEndian.AppendUint32(text(append(b, 0), c.Name), oid) // no flags, the name, and the type
		b = append(b, 0xff, 0xff, 0xff, 0xff)                              // no type modifier
	}
	return b
}

// insertMessage returns the Insert message of pgoutput for a row, which is valid until the next call. values has two
// for each column: its text, and the length of that text. Both are nil for NULL. Only the text is nil for a value that
// was too long to fetch.
func (r *EventReader) insertMessage(table uint32, values [][]byte) []byte {
	b := binary.BigEndian.AppendUint32(append(r.message[:0], 'I'), table)
	b = binary.BigEndian.AppendUint16(append(b, 'N'), uint16(r.columns))
	for i := range r.columns {
		value := values[2*i]
		length := values[2*i+1]
		switch {
		case value != nil:
			b = binary.BigEndian.AppendUint32(append(b, 't'), uint32(len(value)))
			b = append(b, value...)
		case length != nil:
			n, _ := strconv.ParseUint(string(length), 10, 32)
			b = binary.BigEndian.AppendUint32(append(b, outbox.LeftOut), uint32(n))
		default:
			b = append(b, 'n')
		}
	}
	r.message = b
	return b
}
