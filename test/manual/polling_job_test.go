package manual

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
)

// classicTable is the outbox of most polling jobs. Nothing but created_at orders its rows.
const classicTable = `(id uuid PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL, status text NOT NULL DEFAULT 'pending',
	created_at timestamptz NOT NULL DEFAULT now(), locked_until timestamptz, attempts int NOT NULL DEFAULT 0)`

// jobFlags make relay publish where the job does.
const jobFlags = " --stream EVENTS --subject 'events.{topic}'"

// newJobUser returns a user who has a table and the job's stream, and nothing of relay's.
func newJobUser(t *testing.T, ddl string) *fixture.ExistingOutbox {
	t.Helper()
	n := fixture.NewExistingOutbox(t, fixture.OtherTable{DDL: ddl, Values: `$id, 'order', $body`, WantSubject: "events.order"})
	n.StreamName = "EVENTS"
	config := jetstream.StreamConfig{Name: n.StreamName, Subjects: []string{"events.>"}, Discard: jetstream.DiscardNew}
	if _, err := n.JS.CreateStream(t.Context(), config); err != nil {
		t.Fatal(err)
	}
	return n
}

// publish stores a message of another publisher than relay. The id may be empty.
func publish(n *fixture.ExistingOutbox, subject, id, body string) {
	n.T.Helper()
	if _, err := n.JS.Publish(n.T.Context(), subject, []byte(body), jetstream.WithMsgID(id)); err != nil {
		n.T.Error(err)
	}
}

// A fate is how a worker's attempt at a row ends.
type fate int

const (
	succeeds fate = iota
	fails
	diesBeforePublishing
	diesBeforeMarking
)

func (j pollingJob) randomFate() fate {
	if f := fate(sandbox.Random(j.T).IntN(20)); f <= diesBeforeMarking {
		return f
	}
	return succeeds
}

// pollingJob publishes the classic table. Its methods are safe for concurrent use.
type pollingJob struct {
	*fixture.ExistingOutbox
	sendsIDs bool
}

// start runs two workers. After stop, they end with their present batches.
func (j pollingJob) start() (stop func()) {
	var stops []func()
	for range 2 {
		conn := sandbox.Connect(j.T, j.Database)
		stops = append(stops, fixture.Repeat(30*time.Millisecond, func() { j.work(conn, 5, j.randomFate) }))
	}
	return sync.OnceFunc(func() {
		for _, stop := range stops {
			stop()
		}
	})
}

// work leases the oldest free rows and publishes them. A worker that dies leaves its leases to expire.
func (j pollingJob) work(conn *pgx.Conn, batch int, next func() fate) {
	ctx := j.T.Context()
	rows, _ := conn.Query(ctx, `WITH leased AS (
			UPDATE outbox SET status = 'leased', locked_until = now() + interval '300 ms', attempts = attempts + 1 WHERE id IN (
				SELECT id FROM outbox WHERE status <> 'sent' AND coalesce(locked_until < now(), true)
				ORDER BY created_at LIMIT $1 FOR UPDATE SKIP LOCKED) RETURNING *)
		SELECT id::text, topic, payload::text FROM leased ORDER BY created_at`, batch)
	leased, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ ID, Topic, Payload string }])
	if err != nil {
		j.T.Error(err)
	}
	for _, row := range leased {
		outcome, status := next(), "failed"
		if outcome == succeeds || outcome == diesBeforeMarking {
			id := ""
			if j.sendsIDs {
				id = row.ID
			}
			publish(j.ExistingOutbox, "events."+row.Topic, id, strings.ReplaceAll(row.Payload, " ", "")) // as most programs write JSON
			status = "sent"
		}
		if outcome == diesBeforePublishing || outcome == diesBeforeMarking {
			return
		}
		const mark = `UPDATE outbox SET status = $2, locked_until = NULL WHERE id = $1 AND status <> 'sent'`
		if _, err := conn.Exec(ctx, mark, row.ID, status); err != nil {
			j.T.Error(err)
		}
	}
}

// startApplication commits the events 1, 2, 3 and so on, one after the other.
func startApplication(n *fixture.ExistingOutbox) (stop func()) {
	conn, i := sandbox.Connect(n.T, n.Database), 0
	return fixture.Repeat(20*time.Millisecond, func() {
		i++
		if _, err := conn.Exec(n.T.Context(), `INSERT INTO outbox VALUES (gen_random_uuid(), 'order', $1)`, fmt.Sprintf(`{"n": %d}`, i)); err != nil {
			n.T.Error(err)
		}
	})
}
