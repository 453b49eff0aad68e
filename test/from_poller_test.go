package test

import (
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// pollerTable is the outbox of a polling job. The rows have a running number, so that the job keeps the order of an aggregate.
const pollerTable = `CREATE TABLE outbox (id uuid PRIMARY KEY, number bigserial, status text NOT NULL DEFAULT 'pending',
	topic text NOT NULL, payload jsonb, aggregate_id text, sequence bigint, created_at timestamptz NOT NULL DEFAULT now())`

// startPoller starts the job that a relay replaces. The job ends behind its present batch.
func startPoller(t *testing.T, w *harness.World) (stop func()) {
	t.Helper()
	conn := connectTo(t, w.Database)
	return repeat(50*time.Millisecond, func() { noteSent(t, conn, published(t, w, conn)) })
}

// published publishes the first pending rows as the job does, and returns their ids.
func published(t *testing.T, w *harness.World, conn *pgx.Conn) (ids []string) {
	t.Helper()
	rows, err := conn.Query(t.Context(), `SELECT id::text, topic, payload::text FROM outbox WHERE status = 'pending' ORDER BY number LIMIT 50`)
	if err != nil {
		t.Error(err)
		return nil
	}
	type event struct{ ID, Topic, Payload string }
	events, err := pgx.CollectRows(rows, pgx.RowToStructByPos[event])
	if err != nil {
		t.Error(err)
	}
	for _, e := range events {
		payload := strings.ReplaceAll(e.Payload, " ", "") // as most programs write JSON, and not as PostgreSQL does
		if _, err := w.JS.Publish(t.Context(), w.Subject(e.Topic), []byte(payload), jetstream.WithMsgID(e.ID)); err != nil {
			t.Error(err)
			return ids
		}
		ids = append(ids, e.ID)
	}
	return ids
}

// noteSent notes in the table that the events are published.
func noteSent(t *testing.T, conn *pgx.Conn, ids []string) {
	t.Helper()
	if _, err := conn.Exec(t.Context(), `UPDATE outbox SET status = 'sent' WHERE id = ANY ($1)`, ids); err != nil {
		t.Error(err)
	}
}

// A relay takes over from a polling job, and the job from the relay, while writers write. Each event is in the stream once, and
// those of an aggregate are in order. docs/from-a-poller.md has these steps.
func TestFromPoller(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for _, first := range variants("repair", "setup") {
		t.Run(first+" first", func(t *testing.T) {
			t.Parallel()
			w := harness.New(t, harness.Config{DDL: []string{pollerTable}, NoSlot: true})
			d := &disaster{World: w, t: t, load: startLoad(t, w)}
			defer d.load.stop()
			stop := startPoller(t, w)
			defer stop()
			w.WaitCount(100)

			stop()
			began := time.Now()
			d.more(20)
			if len(published(t, w, w.Conn)) == 0 { // a job that dies before it notes what it has published
				t.Error("no event was pending")
			}
			if first == "setup" {
				w.MustDo("setup")
			}
			d.more(20)
			out := w.MustDo("repair", "--yes", "--where", "status = 'pending'")
			relay := w.Start()
			relay.WaitLog("leading")
			t.Logf("nothing was sent for %v at most\n%s", time.Since(began).Round(time.Millisecond), out)
			d.more(100)

			w.Exec(`UPDATE outbox SET status = 'sent' WHERE status = 'pending'`)
			w.MustDo("verify")
			stopped(t, relay)
			defer startPoller(t, w)()
			w.MustDo("slot", "drop", "--force")
			d.more(100)
			d.load.stop()
			sandbox.WaitFor(t, harness.Limit, "the job has sent everything", func() (done bool, err error) {
				err = w.Conn.QueryRow(t.Context(), `SELECT NOT EXISTS (SELECT FROM outbox WHERE status = 'pending')`).Scan(&done)
				return done, err
			})
			d.compare()
		})
	}
}
