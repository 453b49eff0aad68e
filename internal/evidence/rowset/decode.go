package rowset

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// Decode passes the event of each row that a query selects to visit, outside any comparison. The query must have the
// columns of the table.
//
// The rows go through relay's own decoder, as messages of pgoutput: see [EventReader].
func (t *Table) Decode(ctx context.Context, tx pgx.Tx, query string, visit func(*outbox.Event)) error {
	needed := append(t.Layout.Required(), t.Layout.Optional()...)
	r := &EventReader{decoder: outbox.NewDecoder([]outbox.Table{t.Table}, t.Layout), columns: len(needed)}
	selected, err := r.columnsOf(*t, eventOID, needed)
	if err != nil {
		return err
	}
	rows, _ := tx.Query(ctx, "SELECT "+selected+" FROM ("+query+") AS o", pgx.QueryExecModeExec)
	defer rows.Close()
	var ev outbox.Event
	for rows.Next() {
		if _, err := r.decoder.Insert(r.insertMessage(eventOID, rows.RawValues()), &ev); err != nil {
			return err
		}
		visit(&ev)
	}
	return rows.Err()
}
