package delivery

import (
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// An event is parked even if the fault is its id. The statement in the log finds the row, and sends it under a new id.
func TestPark_BadIDs(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{DDL: []string{`CREATE TABLE outbox (id text, topic text, payload text)`}})
	relay := w.Start(fixture.Parks, "--log-format=json")
	w.Exec(`INSERT INTO outbox VALUES ('1', 't', 'before the restore'), ('2', 't', 'before the restore')`)
	w.ExpectIDs([]string{"1", "2"})
	w.Exec(`TRUNCATE outbox`)
	bad := []string{"", "1", "2", "two\nlines", "x7 "}
	for i, id := range bad {
		w.Exec(`INSERT INTO outbox VALUES (nullif($1, ''), 't', $2)`, id, fixture.EventID(i+1))
	}
	w.Exec(`INSERT INTO outbox VALUES ('3', 't', '')`)
	w.ExpectIDs([]string{"1", "2", "3"})
	fixture.ExpectParked(t, w, bad...)
	w.WaitConfirmed()

	for _, id := range bad {
		fixture.TypeInto(t, w, strings.Replace(fixture.AwaitParkedLine(t, relay, id)["fix"].(string), "*/ id,", "*/ payload,", 1))
	}
	w.ExpectIDs(append([]string{"1", "2", "3"}, fixture.EventIDs(1, len(bad))...))
	harness.Stopped(t, relay)
}
