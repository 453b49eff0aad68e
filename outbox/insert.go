package outbox

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5"
)

// Draft is an event that an application is about to write.
type Draft struct {
	ID          string // used once and never again; "": a new UUIDv7, or the table's own, see [Writer]
	Topic       string // what happened: order.created
	Payload     []byte // the message's body
	AggregateID string // the scope of ordering; "": none
	Sequence    int64  // number inside the aggregate, from 1; 0: none
	Headers     Carrier

	// Columns holds values for further columns, by their exact names: those that a template of the subject or of a
	// header uses, and those without a default. The driver converts them like any argument of a query. A value for the
	// column of a field above applies only if that field is empty; the columns of ID and Payload cannot be set here.
	Columns map[string]any
}

// Carrier holds the headers of a draft by name. It implements OpenTelemetry's propagation.TextMapCarrier.
type Carrier map[string]string

// Get returns a header's value, "" if there is none.
func (c Carrier) Get(key string) string { return c[key] }

// Set sets a header's value.
func (c Carrier) Set(key, value string) { c[key] = value }

// Keys returns the names of the headers.
func (c Carrier) Keys() []string { return slices.Collect(maps.Keys(c)) }

// DefaultMessageBytes is the default limit of NATS for the headers and payload of a message.
const DefaultMessageBytes = 1 << 20

// Writer writes events into an outbox table, in the caller's transaction. It checks them by the relay's own rules: an
// event that could never be stored is an error before the commit. The zero value fits a table that `relay outbox
// create` made without options, and a relay with its defaults. A Writer is safe for concurrent use if nobody changes
// its fields.
type Writer struct {
	Table       Table    // zero: public.outbox; without a Schema the search_path decides
	PayloadType string   // of the table's payload column; "": jsonb
	Template    Template // of the relay's subjects; zero: that of Layout
	MaxBytes    int      // of a message: the smaller of NATS' max_payload and the stream's max_msg_size; 0: 1 MiB, NATS' default

	// DefaultID is for a table that numbers its events (bigserial, identity) or has another default for id: an event
	// without an ID gets that one. The writer checks the event with a UUID in its place.
	DefaultID bool

	// Inject adds headers from the context to each event. Headers of the event itself win. With OpenTelemetry, for W3C
	// trace context:
	//
	//	func(ctx context.Context, c outbox.Carrier) { otel.GetTextMapPropagator().Inject(ctx, c) }
	Inject func(ctx context.Context, c Carrier)

	// Layout is the relay's --layout, --column and --header; zero: relay's own table.
	Layout Layout
}

// Insert writes events into public.outbox in their order, in one round trip, and returns their ids. A *PoisonError
// names the first event that could never be stored. After an error roll back the transaction.
//
// It uses the zero [Writer], which expects a payload column of type jsonb. With another type, the statement fails if it
// would change a payload.
func Insert(ctx context.Context, tx pgx.Tx, events ...Draft) ([]string, error) {
	return (&Writer{}).Insert(ctx, tx, events...)
}

// InsertSQL is [Insert] for database/sql: it calls [Writer.InsertSQL] on the zero Writer.
func InsertSQL(ctx context.Context, tx *sql.Tx, events ...Draft) ([]string, error) {
	return (&Writer{}).InsertSQL(ctx, tx, events...)
}

// InsertTx is [Insert] for a transaction behind an interface, as in GORM or sqlc: it calls [Writer.InsertTx] on the
// zero Writer.
func InsertTx(ctx context.Context, tx any, events ...Draft) ([]string, error) {
	return (&Writer{}).InsertTx(ctx, tx, events...)
}

// Insert writes events in their order, in one round trip, and returns their ids. A *PoisonError names the first event
// that could never be stored. If a wrong PayloadType would change a payload, the statement fails. After an error roll
// back the transaction.
func (w *Writer) Insert(ctx context.Context, tx pgx.Tx, events ...Draft) ([]string, error) {
	return w.insert(ctx, events, func(all []statement) error {
		if len(all) == 1 && all[0].ids == nil { // one statement, which returns no ids, needs no batch
			_, err := tx.Exec(ctx, all[0].sql, all[0].args...)
			return err
		}
		batch := &pgx.Batch{}
		for _, s := range all {
			query := batch.Queue(s.sql, s.args...)
			if s.ids != nil { // the table gives the ids
				query.Query(func(rows pgx.Rows) error { return s.read(rows) })
			}
		}
		return tx.SendBatch(ctx, batch).Close()
	})
}

// InsertSQL is Insert for database/sql, with any driver of PostgreSQL. It takes a round trip for each 100 consecutive
// events that fill the same columns.
func (w *Writer) InsertSQL(ctx context.Context, tx *sql.Tx, events ...Draft) ([]string, error) {
	return w.insertSQL(ctx, tx, events)
}

// ErrNoTransaction is the error of [Writer.InsertTx] for a pool, a connection, or anything else that is not a
// transaction.
var ErrNoTransaction = errors.New("want a transaction, so that the event commits with the data it describes")

// InsertTx is Insert for a transaction behind an interface that a pool satisfies too, like sqlc's DBTX or GORM's
// tx.Statement.ConnPool. tx must be a [pgx.Tx], or have ExecContext, QueryContext, Commit and Rollback like [sql.Tx].
// Otherwise nothing is written, and the error wraps [ErrNoTransaction].
func (w *Writer) InsertTx(ctx context.Context, tx any, events ...Draft) ([]string, error) {
	switch tx := tx.(type) {
	case pgx.Tx:
		return w.Insert(ctx, tx, events...)
	case sqlTx:
		return w.insertSQL(ctx, tx, events)
	}
	return nil, fmt.Errorf("got %T: %w (GORM: pass tx.Statement.ConnPool inside Transaction; sqlc: use WithTx)", tx, ErrNoTransaction)
}

type sqlTx interface {
	driver.Tx // never called: a pool lacks these methods
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// insertSQL is Insert for database/sql, which has no batches: it runs the statements one by one.
func (w *Writer) insertSQL(ctx context.Context, tx sqlTx, events []Draft) ([]string, error) {
	return w.insert(ctx, events, func(all []statement) error {
		for _, s := range all {
			if err := s.runSQL(ctx, tx); err != nil {
				return err
			}
		}
		return nil
	})
}

// statement inserts a row for each of some events.
type statement struct {
	sql  string
	args []any
	ids  []string // to be filled with those that the table gives; nil if the events have theirs
}

// runSQL runs the statement through database/sql, and reads the ids if the table gives them.
func (s *statement) runSQL(ctx context.Context, tx sqlTx) error {
	if s.ids == nil {
		_, err := tx.ExecContext(ctx, s.sql, s.args...)
		return err
	}
	rows, err := tx.QueryContext(ctx, s.sql, s.args...)
	if err != nil {
		return err
	}
	return errors.Join(s.read(rows), rows.Close())
}

var errIDs = errors.New("the table has not returned an id for each event: does a trigger or a rule leave out rows?")

// read reads the ids that the table has given. PostgreSQL returns them in the order of the rows in the statement.
func (s *statement) read(rows interface {
	Next() bool
	Scan(to ...any) error
	Err() error
},
) error {
	n := 0
	for ; rows.Next(); n++ {
		if n == len(s.ids) {
			return errIDs
		}
		if err := rows.Scan(&s.ids[n]); err != nil {
			return err
		}
	}
	if err := rows.Err(); err != nil {
		return err
	}
	if n < len(s.ids) {
		return errIDs
	}
	return nil
}

// statementEvents is the most events of one statement. Each number of events has a text of its own, which drivers keep
// prepared on the server: for up to 100 events they need 5 MB of a connection's memory, for up to 1 000 they would need
// 400 MB. The payload guard adds a second text for each number.
const statementEvents = 100

// insert checks all drafts, turns them into INSERT statements, has exec run those, and returns the events' ids. Where
// the table gives the ids, a statement holds its part of the returned slice, and exec fills that in.
func (w *Writer) insert(ctx context.Context, drafts []Draft, exec func([]statement) error) ([]string, error) {
	e, err := w.encoder()
	if err != nil {
		return nil, err
	}
	rows := make([]written, len(drafts))
	ids := make([]string, len(drafts))
	for i, d := range drafts {
		if rows[i], err = e.row(ctx, &d); err != nil {
			return nil, fmt.Errorf("event %d of %d: %w", i+1, len(drafts), err)
		}
		ids[i] = d.ID
	}
	if len(rows) == 0 {
		return ids, nil
	}
	var statements []statement
	for from := 0; from < len(rows); {
		to := from + statementRows(rows[from:])
		statements = append(statements, e.statement(rows[from:to], ids[from:to], e.needsGuard(drafts[from:to])))
		from = to
	}
	if err := exec(statements); err != nil {
		return nil, e.explain(drafts, err)
	}
	return ids, nil
}

// statementRows returns how many of the first rows go into one statement: they must fill the same columns, and there
// may be at most statementEvents.
func statementRows(rows []written) int {
	most := min(len(rows), statementEvents)
	for n := 1; n < most; n++ {
		if !slices.Equal(rows[n].columns, rows[0].columns) {
			return n
		}
	}
	return most
}

// explain adds the likely cause to the error of an INSERT. PostgreSQL does not tell which event has a payload that is
// not JSON, nor that PayloadType may be wrong. The guard is the part of a statement that makes it fail if the column
// would store other bytes than the payload's.
func (w *Writer) explain(drafts []Draft, err error) error {
	if isGuardRefusal(err) {
		return fmt.Errorf("insert into %s: Writer.PayloadType is %q, but column %q has another type and would store other bytes: %w",
			w.tableSQL(), w.PayloadType, w.Layout.Column(ColumnPayload), err)
	}
	if w.PayloadType == "jsonb" || w.PayloadType == "json" {
		for i, d := range drafts {
			if !json.Valid(d.Payload) {
				return fmt.Errorf("event %d of %d, on %q: its payload is not JSON, but Writer.PayloadType is %q: %w",
					i+1, len(drafts), d.Topic, w.PayloadType, err)
			}
		}
	}
	if isRefusedValue(err) { // a column of another type can refuse a payload before the guard runs
		return fmt.Errorf("insert into %s: %w (if that concerns the payload, check Writer.PayloadType, which is %q)", w.tableSQL(), err, w.PayloadType)
	}
	return fmt.Errorf("insert into %s: %w", w.tableSQL(), err)
}

func (w *Writer) tableSQL() string {
	if w.Table.Schema == "" {
		return pgx.Identifier{w.Table.Name}.Sanitize()
	}
	return w.Table.statementName()
}

// statement makes one INSERT ... VALUES of rows that have the same columns. If their ids are empty, the table gives
// them, and the statement returns them, to be read into ids.
//
// A guarded statement fails if a wrong PayloadType would change a payload. Its first argument is a known payload, the
// probe, which the driver sends like the others, and whose size the statement checks; see payloadguard.go.
func (w *Writer) statement(rows []written, ids []string, guarded bool) statement {
	args := make([]any, 0, len(rows)*len(rows[0].columns)+1)
	text := w.appendInsertInto(make([]byte, 0, 128+8*cap(args)), rows[0].columns)
	if guarded {
		args = append(args, w.payloadArgument([]byte(payloadProbe)))
	}
	text = w.appendValues(text, rows, guarded)
	for i := range rows {
		args = append(args, rows[i].values...)
	}
	if ids[0] != "" { // the rows fill the same columns, so all of them have an id, or none has
		return statement{sql: string(text), args: args}
	}
	id := pgx.Identifier{w.Layout.Column(ColumnID)}.Sanitize()
	return statement{sql: string(text) + " RETURNING " + id + "::text", args: args, ids: ids}
}

// appendInsertInto appends "INSERT INTO table (columns)" to text.
func (w *Writer) appendInsertInto(text []byte, columns []string) []byte {
	text = fmt.Appendf(text, "INSERT INTO %s (", w.tableSQL())
	for i, column := range columns {
		if i > 0 {
			text = append(text, ", "...)
		}
		text = append(text, pgx.Identifier{column}.Sanitize()...)
	}
	return append(text, ')')
}

// appendValues appends " VALUES ($1, $2), ($3, $4)" to text, with a parameter for each value of the rows. In a guarded
// statement they begin with $2, after the probe, and guardedPayloadSQL stands for each payload.
func (w *Writer) appendValues(text []byte, rows []written, guarded bool) []byte {
	var parameter, payloadColumn int
	var null string
	if guarded {
		parameter = 1
		payloadColumn = slices.Index(rows[0].columns, w.Layout.Column(ColumnPayload))
		null = w.nullPayloadSQL()
	}
	text = append(text, " VALUES ("...)
	for i := range rows {
		if i > 0 {
			text = append(text, "), ("...)
		}
		for column := range rows[i].values {
			if column > 0 {
				text = append(text, ", "...)
			}
			parameter++
			if guarded && column == payloadColumn {
				text = append(text, guardedPayloadSQL(null, parameter, i == 0)...)
			} else {
				text = strconv.AppendInt(append(text, '$'), int64(parameter), 10)
			}
		}
	}
	return append(text, ')')
}

// guardedPayloadSQL returns the expression for a payload's parameter in a guarded statement. null is a NULL of the
// column's type, and gives the parameter that type. The first row's expression also checks the probe.
func guardedPayloadSQL(null string, parameter int, firstRow bool) string {
	payload := typedSQL(null, "$"+strconv.Itoa(parameter))
	if firstRow {
		return guardedSQL(payload, typedSQL(null, "$1"))
	}
	return payload
}
