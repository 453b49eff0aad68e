package evidence

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
	"github.com/relay/relay/test/rig"
)

// zonelessScene has UTC in a created_at without a time zone, a database in another zone, and no slot yet.
func zonelessScene(t *testing.T, zone string) *fixture.Scene {
	t.Helper()
	s := fixture.NewScene(t, harness.Config{NoSlot: true, DDL: []string{
		`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL, created_at timestamp(3) NOT NULL)`,
	}})
	s.Exec(fmt.Sprintf(`ALTER DATABASE %q SET timezone = '%s'; SET timezone = 'UTC'`, s.Conn.Config().Database, zone))
	return s
}

// dumpComment returns the statement that restores the publication's present comment.
func dumpComment(s *fixture.Scene) string {
	return s.Text(`SELECT format('COMMENT ON PUBLICATION %I IS %L;', pubname, obj_description(oid, 'pg_publication')) FROM pg_publication`)
}

// dumpRows returns the statements that restore the present rows of a table.
func dumpRows(s *fixture.Scene, table string) string {
	rows := s.Text(`SELECT quote_nullable(array_agg(t)) FROM ` + table + ` t`)
	return fmt.Sprintf(`DELETE FROM %[1]s; INSERT INTO %[1]s SELECT * FROM unnest(%[2]s::%[1]s[]);`, table, rows)
}

// dumpState returns the statements that restore all of relay's present state.
func dumpState(s *fixture.Scene) string {
	if s.Text(`to_regnamespace('relay_state') IS NULL`) == "true" {
		return dumpComment(s)
	}
	return dumpComment(s) + dumpRows(s, "relay_state.slots") + dumpRows(s, "relay_state.ledger") +
		`SELECT setval(pg_get_serial_sequence('relay_state.ledger', 'id'), max(id)) FROM relay_state.ledger;`
}

// recovers checks that the events from first on are kept, reported, repaired, and only then pruned.
func recovers(s *fixture.Scene, first int) {
	s.T.Helper()
	lost := s.Written - first + 1
	s.Run()
	s.PruneKeeps(first, s.Written)
	s.Expect(3, fixture.Reply{"missing": lost, "earlier": 0}, "verify")
	s.Repairs(uint64(lost))
	s.ExpectIDs(fixture.EventIDs(1, s.Written))
	s.Expect(0, fixture.Reply{"rows_missing": 0}, s.PruneAll()...)
	fixture.ExpectKept(s.T, s.World)
	s.Expect(0, nil, "verify")
}

// reconnect makes PostgreSQL report what the test's own session has read, which an idle session can put off for seconds.
func reconnect(s *fixture.Scene) {
	s.T.Helper()
	s.Must(s.Conn.Close(s.T.Context()))
	s.Conn = harness.Connect(s.T, s.World)
}

// awaitPage waits until a route of the relay shows a text.
func awaitPage(s *fixture.Scene, route, text string) {
	s.T.Helper()
	address := regexp.MustCompile(`http://127\.0\.0\.1:\d+`).FindString(s.Relay.Log())
	sandbox.WaitFor(s.T, harness.Limit, route+" shows "+text, func() (bool, error) {
		_, body, err := rig.Call(s.T.Context(), sandbox.Stretch(harness.Limit), http.MethodGet, address+route, "")
		s.Must(err)
		return strings.Contains(body, text), nil
	})
}
