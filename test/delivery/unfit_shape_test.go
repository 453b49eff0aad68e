package delivery

import (
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// reshape inserts events between changes of the table's shape that leave it an outbox, and returns how many.
func reshape() (sql []string, events int) {
	insert := func(columns, values string) {
		events++
		sql = append(sql, `INSERT INTO outbox (id, topic, payload`+columns+`) VALUES ('`+fixture.EventID(events)+`', 'order.created', '{"n": 1}'`+values+`)`)
	}
	insert("", "")
	sql = append(sql, `ALTER TABLE outbox ADD COLUMN tenant text`)
	insert(", tenant", ", 'a'")
	sql = append(sql, `ALTER TABLE outbox DROP COLUMN created_at`)
	insert("", "")
	// The topic is the last column now, and the payload is of another type.
	sql = append(sql, `ALTER TABLE outbox DROP COLUMN topic, ADD COLUMN topic varchar(40) NOT NULL DEFAULT 'order.created'`,
		`ALTER TABLE outbox ALTER COLUMN payload TYPE text USING payload::text`)
	insert("", "")
	sql = append(sql, `ALTER TABLE outbox RENAME COLUMN aggregate_id TO customer`)
	insert(", customer", ", 'c'")
	return sql, events
}

// Columns are added, dropped, moved and given another type. Relay reads each row in the shape in which it was written.
func TestTableShapeChanges(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, how := range []string{"while the relay is stopped", "while it runs", "in one transaction"} {
		w := harness.New(t, harness.Config{Stream: harness.Window100ms})
		watch := w.Watch()
		defer watch.Stop()
		start := func() *harness.Relay { r := w.Start(); harness.Leads(t, r); return r }
		var relay *harness.Relay
		if how != "while the relay is stopped" {
			relay = start()
		}
		sql, events := reshape()
		if how == "in one transaction" {
			sql = append(append([]string{`BEGIN`}, sql...), `COMMIT`)
		}
		for _, s := range sql {
			w.Exec(s)
		}
		if relay == nil {
			relay = start()
		}
		w.ExpectIDs(fixture.EventIDs(1, events))
		for _, m := range w.Messages() {
			if m.Subject != w.Subject("order.created") || m.Body != `{"n": 1}` {
				t.Errorf("%s: event %s has subject %s and body %s", how, m.ID, m.Subject, m.Body)
			}
		}
		w.WaitConfirmed()
		harness.Stopped(t, relay)
		oneHolder(t, watch)
	}
}

// Somebody renames a column that relay needs. Relay stops at the first row without that column, and confirms only what
// comes before that row.
func TestRenamedColumnStopsRelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Stream: harness.Window100ms})
	watch := w.Watch()
	defer watch.Stop()
	relay := w.Start()
	harness.Leads(t, relay)
	fixture.Insert(w, 1, 3)
	w.WaitCount(3)
	w.WaitConfirmed()
	w.Exec(`ALTER TABLE outbox RENAME COLUMN payload TO body`)
	w.Exec(`INSERT INTO outbox (id, topic, body) VALUES ($1, 'order.created', '{}')`, fixture.EventID(4))
	watch.Limit(walLSN(w))
	harness.Exits(t, relay, 6, "payload", "public.outbox") // at the row, or at a check of the catalog just before it
	w.ExpectIDs(fixture.EventIDs(1, 3))
	if confirmed, last := w.ConfirmedLSN(), committed(t, w, fixture.EventID(3)); confirmed <= last {
		t.Errorf("%s is confirmed, not the event at %s", confirmed, last)
	}
	harness.Refuses(t, w, 6, "has no column payload")

	// Named back, the row is still one without a payload: the WAL is read in the shape that it was written in.
	w.Exec(`ALTER TABLE outbox RENAME COLUMN body TO payload`)
	fixture.Insert(w, 5, 5)
	harness.Exits(t, w.Start(), 6, `"payload"`)
	w.ExpectIDs(fixture.EventIDs(1, 3))

	// The way out is a new slot.
	watch.Limit(0)
	watch.Stop()
	w.MustDo("repair", "--yes")
	relay = w.Start()
	harness.Leads(t, relay)
	w.ExpectIDs(fixture.EventIDs(1, 5))
	w.WaitConfirmed()
	harness.Stopped(t, relay)
}
