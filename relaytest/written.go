package relaytest

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// RequireEvent fails the test unless tx has written exactly one event with this topic to public.outbox, and returns it.
// See [Written], which also reads other tables.
func RequireEvent(t testing.TB, tx any, topic string) outbox.Draft {
	t.Helper()
	events := Written(t, tx, outbox.Writer{})
	topics := make([]string, len(events))
	for i, e := range events {
		topics[i] = e.Topic
	}
	events = slices.DeleteFunc(events, func(e outbox.Draft) bool { return e.Topic != topic })
	if len(events) != 1 {
		t.Fatalf("relaytest: want one event with topic %q, the transaction wrote %q", topic, topics)
	}
	return events[0]
}

// Written returns the rows that an open transaction has inserted or updated in an outbox table, by whatever means, in
// the order of its statements. It leaves out those of other transactions, so parallel tests can share the table.
//
// tx is a transaction as [outbox.InsertTx] takes it. Table, PayloadType and Layout of w describe the table. A jsonb
// payload comes back normalised. Draft.Columns has the other columns that are not NULL, as strings. A value there or in
// Draft.Headers that is no string is given as its JSON text.
func Written(t testing.TB, tx any, w outbox.Writer) []outbox.Draft {
	t.Helper()
	events, err := written(t.Context(), tx, w)
	if err != nil {
		t.Fatalf("relaytest: read the outbox: %v", err)
	}
	return events
}

// A visible row whose transaction is in progress is our own. Its xmin can be that of a savepoint, which is later than
// the transaction's id, and lacks the epoch that pg_xact_status wants.
const writtenSQL = `SELECT coalesce(json_agg(json_build_object('Columns', to_json(o.*), 'Payload', encode(%s, 'base64'))
		ORDER BY o.cmin::text::bigint, o.ctid), '[]')::text
	FROM %s o, CAST(pg_current_xact_id_if_assigned()::text AS bigint) own (xid),
		LATERAL (SELECT (o.xmin::text::bigint - own.xid) & 4294967295) later (n)
	WHERE CASE WHEN later.n < 2147483648 THEN pg_xact_status((own.xid + later.n)::text::xid8) = 'in progress' END`

// written is Written with an error. One query returns the transaction's own rows as a JSON array, each with its payload
// as bytes, and each row becomes a draft.
func written(ctx context.Context, tx any, w outbox.Writer) ([]outbox.Draft, error) {
	table := cmp.Or(w.Table, outbox.Table{Schema: "public", Name: "outbox"})
	name := pgx.Identifier{table.Schema, table.Name}
	if table.Schema == "" {
		name = name[1:] // the search_path decides
	}
	payload := pgx.Identifier{"o", w.Layout.Column(outbox.ColumnPayload)}.Sanitize()
	if w.PayloadType != "bytea" {
		payload = "convert_to(" + payload + "::text, 'UTF8')"
	}
	document, err := queryText(ctx, tx, fmt.Sprintf(writtenSQL, payload, name.Sanitize()))
	if err != nil {
		return nil, err
	}
	var rows []row
	if err := json.Unmarshal(document, &rows); err != nil {
		return nil, err
	}
	events := make([]outbox.Draft, len(rows))
	for i, r := range rows {
		if events[i], err = r.draft(w.Layout); err != nil {
			return nil, fmt.Errorf("event %q: %w", events[i].ID, err)
		}
	}
	return events, nil
}

// queryText runs a query with one value as its result, in a transaction of pgx or of database/sql.
func queryText(ctx context.Context, tx any, query string) (text []byte, err error) {
	switch tx := tx.(type) {
	case pgx.Tx:
		err = tx.QueryRow(ctx, query).Scan(&text)
	case interface {
		driver.Tx // never called; it keeps out a pool, which lacks these methods
		QueryRowContext(context.Context, string, ...any) *sql.Row
	}:
		err = tx.QueryRowContext(ctx, query).Scan(&text)
	default:
		err = fmt.Errorf("got %T: %w", tx, outbox.ErrNoTransaction)
	}
	return text, err
}

type row struct {
	Columns texts
	Payload []byte
}

// draft turns a row back into the Draft that would write it. The columns of an event's parts, as the layout names them,
// become its fields, and all others go into Draft.Columns.
func (r row) draft(l outbox.Layout) (d outbox.Draft, err error) {
	part := func(name string) string { return r.Columns[l.Column(name)] }
	d = outbox.Draft{
		ID: part(outbox.ColumnID), Topic: part(outbox.ColumnTopic), Payload: r.Payload, AggregateID: part(outbox.ColumnAggregateID),
		Columns: map[string]any{},
	}
	if d.Sequence, err = strconv.ParseInt(cmp.Or(part(outbox.ColumnSequence), "0"), 10, 64); err != nil {
		return d, fmt.Errorf("sequence: %w", err)
	}
	if headers := part(outbox.ColumnHeaders); headers != "" && headers != "[]" { // [] is PHP's empty map
		if err := json.Unmarshal([]byte(headers), (*texts)(&d.Headers)); err != nil {
			return d, fmt.Errorf("headers: %w", err)
		}
	}
	for column, text := range r.Columns {
		d.Columns[column] = text
	}
	for _, name := range append(outbox.RequiredColumns(), outbox.OptionalColumns()...) {
		delete(d.Columns, l.Column(name))
	}
	return d, nil
}

// texts is a JSON object without its nulls. Values other than strings keep their JSON text.
type texts map[string]string

// UnmarshalJSON reads a JSON object into a map of texts. It unquotes a string, leaves out a null, and keeps the JSON
// text of any other value.
func (t *texts) UnmarshalJSON(object []byte) error {
	var values map[string]json.RawMessage
	err := json.Unmarshal(object, &values)
	*t = texts{}
	for name, value := range values {
		var text *string
		if json.Unmarshal(value, &text) != nil {
			(*t)[name] = string(value)
		} else if text != nil {
			(*t)[name] = *text
		}
	}
	return err
}
