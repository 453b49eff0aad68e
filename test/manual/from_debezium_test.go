package manual

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// debezium does what Debezium Server 3.7 does with its outbox event router: it publishes the inserts with the id in a header of
// JSON and without a message id, and leaves the last transaction in its slot, although the stream has its events.
type debezium struct {
	t    *testing.T
	w    *harness.World
	last string // id of the last event that is stored
}

func (d *debezium) start() (stop func()) {
	d.t.Helper()
	d.w.Exec(`CREATE PUBLICATION ` + d.w.Publication + ` FOR ALL TABLES`)
	d.w.Exec(`SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, d.w.Slot)
	conn := sandbox.Connect(d.t, d.w.Database)
	return fixture.Repeat(20*time.Millisecond, func() { d.batch(conn) })
}

var insertion = regexp.MustCompile(`(?s)^I.*([0-9a-f]{8}-[0-9a-f-]{27}).*(\{"n": \d+\})`)

func (d *debezium) batch(conn *pgx.Conn) {
	rows, err := conn.Query(d.t.Context(), `SELECT lsn::text, data FROM pg_logical_slot_peek_binary_changes($1, NULL, 100,
		'proto_version', '1', 'publication_names', $2)`, d.w.Slot, d.w.Publication)
	if err != nil {
		d.t.Error(err)
		return
	}
	type change struct {
		LSN  string
		Data []byte
	}
	changes, err := pgx.CollectRows(rows, pgx.RowToStructByPos[change])
	if err != nil {
		d.t.Error(err)
	}
	var commits []string
	for _, c := range changes {
		if c.Data[0] == 'C' {
			commits = append(commits, c.LSN)
		}
		event := insertion.FindSubmatch(c.Data)
		if event == nil || string(event[1]) == d.last { // Debezium skips by its own notes what the slot sends again
			continue
		}
		m := &nats.Msg{Subject: d.w.Subject("order"), Data: event[2], Header: nats.Header{"id": {fmt.Sprintf("%q", event[1])}}}
		if _, err := d.w.JS.PublishMsg(d.t.Context(), m); err != nil {
			d.t.Error(err)
			return
		}
		d.last = string(event[1])
	}
	if len(commits) > 1 {
		if _, err := conn.Exec(d.t.Context(), `SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)`, d.w.Slot, commits[len(commits)-2]); err != nil {
			d.t.Error(err)
		}
	}
}

// A relay continues on Debezium's slot while writers write, and later on a slot of its own. Each event is in the stream once, and in
// order. docs/from-debezium.md has these steps, and the statement.
func TestFromDebezium(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	w := harness.New(t, harness.Config{
		ProductionTimeouts: true,
		DDL: []string{`CREATE TABLE outboxevent (id uuid NOT NULL PRIMARY KEY, aggregatetype varchar(255) NOT NULL, aggregateid varchar(255) NOT NULL,
			type varchar(255) NOT NULL, payload jsonb, created_at timestamptz NOT NULL DEFAULT now())`},
		Table: "outboxevent", NoSlot: true, Flags: []string{"--layout=debezium"},
	})
	d := &debezium{t: t, w: w}
	stop := d.start()
	defer stop()
	var enough atomic.Bool
	var writer sync.WaitGroup
	defer writer.Wait()
	defer enough.Store(true)
	conn := sandbox.Connect(t, w.Database)
	writer.Go(func() {
		for n := 1; !enough.Load(); n++ {
			_, err := conn.Exec(t.Context(), `INSERT INTO outboxevent VALUES (gen_random_uuid(), 'order', '42', 'OrderCreated', jsonb_build_object('n', $1::int))`, n)
			if err != nil {
				t.Error(err)
				return
			}
		}
	})
	w.WaitCount(200)

	stop()
	doc, err := os.ReadFile("../../docs/from-debezium.md")
	if err != nil {
		t.Fatal(err)
	}
	advance := regexp.MustCompile("(?s)```sql\\s+(WITH .*?)```").FindSubmatch(doc)
	if advance == nil {
		t.Fatal("docs/from-debezium.md has no statement that moves the slot")
	}
	w.Exec(strings.NewReplacer("'debezium'", "'"+w.Slot+"'", "'dbz_publication'", "'"+w.Publication+"'", "ID OF THE LAST MESSAGE", d.last).Replace(string(advance[1])))
	w.MustDo("slot", "create")
	relay := w.Start()
	w.WaitCount(w.Count() + 200)
	w.MustDo("verify")

	var moment string
	if err := w.Conn.QueryRow(t.Context(), `SELECT now()::text`).Scan(&moment); err != nil {
		t.Fatal(err)
	}
	w.WaitConfirmed()
	w.WaitCount(w.Count() + 200)
	harness.Stopped(t, relay)
	w.MustDo("slot", "drop", "--force", "--drop-publication")
	w.MustDo("repair", "--yes", "--where", "created_at > '"+moment+"'")
	relay = w.Start()
	w.WaitCount(w.Count() + 200)
	enough.Store(true)
	writer.Wait()
	w.WaitConfirmed()
	harness.Stopped(t, relay)
	for i, m := range w.Messages() {
		if want := fmt.Sprintf(`{"n": %d}`, i+1); m.Body != want {
			t.Fatalf("message %d has %s", i+1, m.Body)
		}
	}
	var rows int
	if err := w.Conn.QueryRow(t.Context(), `SELECT count(*) FROM outboxevent`).Scan(&rows); err != nil || rows != w.Count() {
		t.Errorf("%d rows, %d messages, %v", rows, w.Count(), err)
	}
}
