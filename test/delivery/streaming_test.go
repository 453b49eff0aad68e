package delivery

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/publisher"
	"github.com/relay/relay/pump"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// PostgreSQL sends no Stream Abort for a subtransaction that it has read back from a spill file in several pieces. Its row
// must not be published. A subtransaction that survives costs no session.
func TestStreaming_MissingAbort(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, epoch := range []int{0, 3} {
		t.Run(fmt.Sprint("epoch ", epoch), func(t *testing.T) {
			t.Parallel()
			major := sandbox.PG(t).Major()
			if epoch > 0 {
				major = 0
			}
			pg := streamingPostgres(t, major)
			if epoch > 0 {
				if !pg.CanSetEpoch() {
					t.Skip("needs an installed PostgreSQL, for pg_resetwal")
				}
				if err := pg.SetEpoch(t.Context(), epoch); err != nil {
					t.Fatal(err)
				}
			}
			w := harness.New(t, harness.Config{Postgres: pg, Stream: harness.Window100ms})
			write, seen, exec := fixture.Neighbours(w), watchStreaming(w), harness.InSession(t, w)
			relay := w.Start()
			exec(`BEGIN; SAVEPOINT s`)
			exec(fixture.InsertSQL, fixture.EventID(1))
			exec(bulkSQL + `; COMMIT`)
			w.ExpectIDs(fixture.EventIDs(1, 1))
			if seen.rows.Load() != 1 || harness.Lines(relay.Log(), fallsBack) > 0 {
				t.Fatalf("%d rows were streamed, or relay fell back", seen.rows.Load())
			}

			exec(`BEGIN; INSERT INTO neighbour VALUES ('x'); SAVEPOINT s`)
			exec(fixture.InsertSQL, fixture.EventID(99))
			exec(bulkSQL)
			fixture.NeighbourCommit(w, write)
			harness.Stopped(t, relay)
			relay = w.Start() // its walsender reads the transaction again, and spills it
			harness.Leads(t, relay)
			exec(`INSERT INTO neighbour VALUES ('x')`)
			fixture.NeighbourCommit(w, write)
			exec(`ROLLBACK TO s`)
			exec(fixture.InsertSQL, fixture.EventID(2))
			exec(`COMMIT`)
			fixture.Insert(w, 3, 3)
			w.ExpectIDs(fixture.EventIDs(1, 3))
			if seen.aborts.Load() > 0 {
				t.Skipf("PostgreSQL %s has announced the rollback", pg.Version())
			}
			if harness.Lines(relay.Log(), fallsBack, "is aborted") != 1 || warnings(relay) > 0 {
				t.Error("want one fallback, and no warning")
			}
		})
	}
}

// A row larger than the read buffer is not trimmed by a relation that the session does not know yet, or that has changed.
func TestStreaming_LargeRow(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{Postgres: streamingPostgres(t, sandbox.PG(t).Major()), Stream: harness.Window100ms, DDL: []string{
		`CREATE TABLE outbox (spare text, id uuid PRIMARY KEY, topic text NOT NULL, unused text, payload text NOT NULL)`,
	}})
	fixture.Neighbours(w)
	seen, exec := watchStreaming(w), harness.InSession(t, w)
	relay := w.Start()
	harness.Leads(t, relay)
	payload := strings.Repeat("0123456789", 90_000)
	for i, before := range []string{``, `ALTER TABLE outbox DROP COLUMN spare`} {
		exec(`BEGIN; ` + before)
		exec(`INSERT INTO outbox (id, topic, unused, payload) VALUES ($1, 'large', repeat('u', 200000), $2)`, fixture.EventID(i), payload)
		exec(bulkSQL + `; COMMIT`)
		w.ExpectIDs(fixture.EventIDs(0, i))
	}
	exec(`INSERT INTO outbox (id, topic, payload) VALUES ($1, 'large', $2)`, fixture.EventID(2), payload) // relies on the streamed relation
	w.ExpectIDs(fixture.EventIDs(0, 2))
	for _, m := range w.Messages() {
		if m.Body != payload || m.Subject != w.Subject("large") {
			t.Errorf("event %s has %d bytes and the subject %s", m.ID, len(m.Body), m.Subject)
		}
	}
	if seen.rows.Load() < 2 || harness.Lines(relay.Log(), "msg=leading") != 1 {
		t.Errorf("%d rows were streamed, or the session has ended", seen.rows.Load())
	}
}

// While the subtransactions of a commit are checked, nothing passes it, and nothing is confirmed beyond it.
func TestStreaming_InterruptedCheck(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, how := range []string{"kill", "error"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			w, write := streamingWorld(t)
			relay := w.Start("--session-timeout=" + fixture.Unhurried(3*time.Second).String()) // a status update is due before the check times out
			harness.Leads(t, relay)
			w.WaitConfirmed()
			var walsender, updates atomic.Int64
			w.PGProxy.OnPg(func(m sandbox.PgMessage) sandbox.Action {
				switch {
				case m.Pgoutput == 'c':
					walsender.Store(int64(m.Connection))
				case walsender.Load() == 0:
				case walsender.Load() == int64(m.Connection):
					if m.IsStatusUpdate() {
						updates.Add(1)
					}
				case how == "error":
					return sandbox.CutConnection
				default:
					return sandbox.Hold
				}
				return sandbox.Forward
			})
			exec := harness.InSession(t, w)
			exec(`BEGIN; SAVEPOINT s`)
			exec(fixture.InsertSQL, fixture.EventID(1))
			exec(bulkSQL + `; COMMIT`)
			fixture.Insert(w, 2, 2)
			write()
			if how == "kill" {
				sandbox.WaitFor(t, harness.Limit, "a status update during the check", func() (bool, error) { return updates.Load() > 0, nil })
				relay.Crash()
			} else {
				relay.WaitLog("the subtransactions could not be checked")
			}
			confirmed := w.ConfirmedLSN()
			if n := w.Count(); n != 0 {
				t.Errorf("%d events are stored", n)
			}
			w.PGProxy.OnPg(nil)
			w.PGProxy.Release()
			if how == "kill" {
				w.Start()
			}
			w.ExpectIDs(fixture.EventIDs(1, 2))
			if harness.Lines(relay.Log(), fallsBack) > 0 {
				t.Error("one failed check has cost the session")
			}
			if commit := committed(t, w, fixture.EventID(1)); confirmed > commit {
				t.Errorf("%s was confirmed before the commit at %s was published", confirmed, commit)
			}
		})
	}
}

// At the bound relay confirms what is stored, as at a stop, and goes on with protocol 1. That is no failure.
func TestStreaming_FallbackWithConfirmDelay(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, _ := streamingWorld(t)
	relay := w.Start("--confirm-delay=1h", "--listen=127.0.0.1:0")
	fixture.Insert(w, 1, 3)
	w.WaitCount(3)
	protocol := func() int {
		var report struct{ Leader struct{ Protocol int } }
		_, stdout, _ := w.Do("status", "--json", "--relay="+harness.Listens.FindStringSubmatch(relay.Log())[1])
		if err := json.Unmarshal([]byte(stdout), &report); err != nil {
			t.Fatal(err, stdout)
		}
		return report.Leader.Protocol
	}
	if got := protocol(); got != 2 {
		t.Errorf("protocol %d at first", got)
	}
	exec := harness.InSession(t, w)
	exec(`BEGIN`)
	exec(oversizedSQL, 4)
	exec(bulkSQL + `; COMMIT`)
	fixture.Insert(w, 74, 74)
	w.ExpectIDs(fixture.EventIDs(1, 74))
	if got := protocol(); got != 1 || harness.Lines(relay.Log(), fallsBack, "32 MiB") != 1 || warnings(relay) > 0 {
		t.Errorf("protocol %d; want 1, one fallback and no warning", got)
	}
	if confirmed := w.ConfirmedLSN(); confirmed <= committed(t, w, fixture.EventID(3)) || confirmed > committed(t, w, fixture.EventID(4)) {
		t.Errorf("%s is confirmed; want the first three events, and the others delayed", confirmed)
	}
}

// relay returns to streaming only after the transaction that ended it, and not while another large one is open.
func TestStreaming_Returns(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, write := streamingWorld(t)
	template, err := outbox.ParseTemplate(w.Subject("{topic}"))
	if err != nil {
		t.Fatal(err)
	}
	database := w.Conn.Config()
	relay := pump.New(pump.Config{
		Slot:      slot.Config{Slot: w.Slot, Publication: w.Publication, Tables: []outbox.Table{{Schema: "public", Name: "outbox"}}},
		Publisher: publisher.Config{Conn: stream.ConnConfig{URL: w.NC.ConnectedUrl()}, Stream: w.StreamName, Template: template},
		Streaming: true, StreamAgainAfter: time.Millisecond,
	}, func() (*pgx.ConnConfig, error) { return database, nil }, slog.New(slog.NewTextHandler(t.Output(), nil)))
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- relay.Run(ctx) }()
	defer func() {
		if stop(); <-ended != nil {
			t.Error("the relay has failed")
		}
	}()
	await := func(what string, done func(pump.Status) bool) {
		t.Helper()
		sandbox.WaitFor(t, harness.Limit, what, func() (bool, error) {
			fixture.NeighbourCommit(w, write)
			w.Exec(`CHECKPOINT`) // logs the running transactions, which moves restart_lsn
			return done(relay.Status()), nil
		})
	}
	exec := harness.InSession(t, w)
	exec(`BEGIN`)
	exec(oversizedSQL, 1)
	exec(bulkSQL)
	await("protocol 1", func(s pump.Status) bool { return s.Protocol == 1 })
	staysBeside := func(what string) {
		t.Helper()
		since := time.Now()
		await("the next check of the catalog", func(s pump.Status) bool { return s.SlotAt.After(since) })
		fixture.NeighbourCommit(w, write)
		if s := relay.Status(); s.Protocol != 1 || s.Sessions != 2 {
			t.Fatalf("protocol %d in session %d, while %s is open", s.Protocol, s.Sessions, what)
		}
	}
	staysBeside("the transaction")
	exec(`COMMIT; CHECKPOINT; BEGIN; ` + bulkSQL)
	staysBeside("a migration")
	staysBeside("a migration") // with a catalog that has surely passed the first transaction
	exec(`COMMIT`)
	await("protocol 2", func(s pump.Status) bool { return s.Protocol == 2 })
	fixture.Insert(w, 71, 71)
	w.ExpectIDs(fixture.EventIDs(1, 71))
	if s := relay.Status(); s.Sessions != 3 {
		t.Errorf("%d sessions", s.Sessions)
	}
}

func TestStreaming_TurnedOff(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w, _ := streamingWorld(t)
	seen, exec := watchStreaming(w), harness.InSession(t, w)
	relay := w.Start("--no-streaming")
	exec(`BEGIN`)
	exec(fixture.InsertSQL, fixture.EventID(1))
	exec(bulkSQL + `; COMMIT`)
	w.ExpectIDs(fixture.EventIDs(1, 1))
	if seen.commits.Load() > 0 || harness.Lines(relay.Log(), "msg=leading", "protocol=1") != 1 {
		t.Error("it streams")
	}
}

// A large transaction of another table is streamed, and spilled only without streaming.
func TestStreaming_MigrationSpillsNothing(t *testing.T) {
	t.Parallel()
	w, _ := streamingWorld(t)
	for _, c := range []struct{ flag, figure string }{{"--no-streaming=false", "streamed"}, {"--no-streaming", "spilled"}} {
		relay := w.Start("--listen=127.0.0.1:0", c.flag)
		ask := harness.Asks(t, relay.Log)
		w.Exec(bulkSQL)
		counted := regexp.MustCompile(`\nrelay_slot_` + c.figure + `_bytes_total [1-9]`)
		sandbox.WaitFor(t, harness.Limit, "the metrics count "+c.figure+" bytes", func() (bool, error) {
			_, metrics := ask("/metrics")
			return counted.MatchString(metrics), nil
		})
		var report struct{ Slot map[string]any }
		if err := json.Unmarshal([]byte(w.MustDo("status", "--json")), &report); err != nil {
			t.Fatal(err)
		}
		if report.Slot["streamed_bytes"].(float64) == 0 || (report.Slot["spilled_bytes"].(float64) > 0) != (c.figure == "spilled") {
			t.Errorf("with %s: %v", c.flag, report.Slot)
		}
		harness.Stopped(t, relay)
	}
}
