package delivery

import (
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A walsender that finds a subtransaction rolled back while it streams it also discards the catalog changes of other sessions
// that it had queued. It then decodes the rest of the transaction with an outdated catalog.
func TestStreaming_OutdatedCatalog(t *testing.T) {
	t.Parallel()
	const event = `INSERT INTO outbox VALUES ('00000000-0000-7000-8000-000000000001', `
	for name, c := range map[string]struct{ beside, after, header string }{
		"error":         {`TRUNCATE spare`, `INSERT INTO spare (id) VALUES (NULL); ` + event + `'a', '1')`, ""},
		"skipped event": {`ALTER TABLE outbox ATTACH PARTITION spare FOR VALUES IN ('b')`, event + `'b', '1')`, ""},
		"lost header":   {`ALTER TABLE outbox ADD headers jsonb`, event + `'a', '1', '{"Tenant": "ann"}')`, "ann"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if name == "skipped event" {
				sandbox.Raced(t)
			} else {
				sandbox.Long(t)
			}
			w := harness.New(t, harness.Config{Postgres: streamingPostgres(t, sandbox.PG(t).Major()), Stream: harness.Window100ms, DDL: []string{
				`CREATE TABLE outbox (id uuid, topic text, payload jsonb) PARTITION BY LIST (topic)`,
				`CREATE TABLE outbox_a PARTITION OF outbox FOR VALUES IN ('a')`,
				`CREATE TABLE spare (LIKE outbox); CREATE TABLE neighbour (text text)`,
			}})
			exec := harness.InSession(t, w)
			exec(`BEGIN; SAVEPOINT s; INSERT INTO neighbour VALUES ('x')`)
			w.Exec(c.beside)
			exec(bulkSQL + `; ROLLBACK TO s; ` + c.after + `; COMMIT`)
			w.Exec(`INSERT INTO outbox VALUES ($1, 'a', '2')`, fixture.EventID(2))
			w.Start()
			w.ExpectIDs(fixture.EventIDs(1, 2))
			if got := strings.Join(w.Messages()[0].Header["Tenant"], ""); got != c.header {
				t.Errorf("the header is %q, want %q", got, c.header)
			}
		})
	}
}

// The proxy stands in for a server with a bug in streaming, since the known ones are fixed or follow a Stream Abort.
func TestStreaming_InternalError(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, _ := streamingWorld(t)
	internal, _ := (&pgproto3.ErrorResponse{Severity: "ERROR", Code: "XX000", Message: "a bug in streaming"}).Encode(nil)
	database, _ := harness.FrugalProxy(t, w.Database, func(message []byte) []byte {
		const pgoutputAt = 5 + 25 // after the headers of CopyData and XLogData
		if len(message) > pgoutputAt && message[0] == 'd' && message[pgoutputAt] == 'S' {
			return internal
		}
		return message
	})
	w.Exec(bulkSQL)
	fixture.Insert(w, 1, 5)
	relay := w.Start("--database-url=" + database)
	w.ExpectIDs(fixture.EventIDs(1, 5))
	if harness.Lines(relay.Log(), fallsBack, "a bug in streaming") != 1 {
		t.Error("want one fallback, with the server's error")
	}
}

// PostgreSQL aborts the subtransactions first, and nothing follows that could be decoded wrongly.
func TestStreaming_WholeRollbackCostsNoSession(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, _ := streamingWorld(t)
	seen, relay := watchStreaming(w), w.Start()
	w.Exec(`BEGIN; SAVEPOINT s; ` + bulkSQL + `; RELEASE s`)
	sandbox.WaitFor(t, harness.Limit, "the transaction is streamed", func() (bool, error) { return seen.blocks.Load() > 0, nil })
	w.Exec(`ROLLBACK`)
	fixture.Insert(w, 1, 1)
	w.ExpectIDs(fixture.EventIDs(1, 1))
	if seen.aborts.Load() < 2 || harness.Lines(relay.Log(), "msg=leading") != 1 {
		t.Errorf("%d aborts were streamed, or the session has ended", seen.aborts.Load())
	}
}

// A leader needs no ordinary connection to check a subtransaction, or to change its protocol.
func TestStreaming_NoFreeConnection(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, hosts := range []string{"one host", "two hosts"} {
		t.Run(hosts, func(t *testing.T) {
			t.Parallel()
			pg := harness.OwnPostgres(t, map[string]string{
				"logical_decoding_work_mem": "64kB", "max_connections": strconv.Itoa(freeConnections + 12), "superuser_reserved_connections": "12",
			})
			w := harness.New(t, harness.Config{Postgres: pg, Stream: harness.Window100ms})
			fixture.Neighbours(w)
			w.Exec(relayRoleSQL)
			database := w.Database + asRelayRole
			if pg.Major() < 19 { // with this, pgx refuses to send a query with arguments as a simple one
				database += "&standard_conforming_strings=off"
			}
			if hosts == "two hosts" {
				database = strings.Replace(database, pg.Addr(), pg.Addr()+","+w.PGProxy.Addr(), 1)
			}
			relay := w.Start("--database-url="+database, fixture.NoAudit)
			harness.Leads(t, relay)
			useUpConnections(t, w)

			w.Exec(`BEGIN; SAVEPOINT s`)
			w.Exec(fixture.InsertSQL, fixture.EventID(1))
			w.Exec(`RELEASE s; ` + bulkSQL + `; COMMIT`)
			fixture.Insert(w, 2, 4)
			w.ExpectIDs(fixture.EventIDs(1, 4))
			if harness.Lines(relay.Log(), "msg=leading") != 1 {
				t.Error("the check has cost the session")
			}

			w.Exec(`BEGIN; SAVEPOINT s; ` + bulkSQL + `; ROLLBACK TO s`)
			w.Exec(fixture.InsertSQL, fixture.EventID(5))
			w.Exec(`COMMIT`)
			w.ExpectIDs(fixture.EventIDs(1, 5))
			relay.WaitLog("SQLSTATE 53300")
			harness.Says(t, "the log", relay.Log(), fallsBack)
		})
	}
}
