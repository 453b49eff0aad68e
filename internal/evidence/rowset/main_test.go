package rowset

import (
	"context"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m)) }

// columns are those of every table here. Each row has a payload of its own, by which the tests name it.
const columns = `(id uuid, topic text, payload text, created_at timestamptz)`

// threeTables creates a plain table, one with an inheritance child, and a partitioned one. Their five heaps have rows
// at the same places. A low fillfactor gives a heap several blocks for a few rows.
const threeTables = `CREATE TABLE plain ` + columns + ` WITH (fillfactor = 10);
	CREATE TABLE parent ` + columns + ` WITH (fillfactor = 10);
	CREATE TABLE child () INHERITS (parent) WITH (fillfactor = 10);
	CREATE TABLE parted ` + columns + ` PARTITION BY RANGE (created_at);
	CREATE TABLE early PARTITION OF parted FOR VALUES FROM (MINVALUE) TO ('2000-01-01Z') WITH (fillfactor = 10);
	CREATE TABLE late PARTITION OF parted DEFAULT WITH (fillfactor = 10);`

// outboxes is a new database with the outbox tables of one slot.
type outboxes struct {
	*testing.T
	cfg   servers.Config
	conn  *pgx.Conn // for the code under test
	admin *pgx.Conn // for the test
}

func newOutboxes(t *testing.T, ddl string, names ...string) *outboxes {
	t.Helper()
	url := sandbox.Database(t)
	o := &outboxes{T: t}
	cc, err := pgx.ParseConfig(url)
	o.must(err)
	o.cfg = servers.Config{Database: cc, DatabaseURL: url, Slot: slot.Config{Slot: "s", Publication: "p"}}
	o.serve(names...)
	o.conn = o.connect()
	o.admin = o.connect()
	o.must(Prepare(t.Context(), o.conn))
	o.exec(ddl)
	return o
}

func newThreeOutboxes(t *testing.T) *outboxes {
	t.Helper()
	return newOutboxes(t, threeTables, "plain", "parent", "parted")
}

// serve makes these the slot's tables.
func (o *outboxes) serve(names ...string) {
	o.cfg.Slot.Tables = nil
	for _, name := range names {
		o.cfg.Slot.Tables = append(o.cfg.Slot.Tables, outbox.Table{Schema: "public", Name: name})
	}
}

func (o *outboxes) must(err error) {
	o.Helper()
	if err != nil {
		o.Fatal(err)
	}
}

func (o *outboxes) connect() *pgx.Conn {
	o.Helper()
	conn, err := pgx.ConnectConfig(o.Context(), o.cfg.Database)
	o.must(err)
	o.Cleanup(func() { conn.Close(context.WithoutCancel(o.Context())) })
	return conn
}

func (o *outboxes) exec(sql string) {
	o.Helper()
	if _, err := o.admin.Exec(o.Context(), sql); err != nil {
		o.Fatalf("%s: %v", sql, err)
	}
}

func (o *outboxes) texts(query string) []string {
	o.Helper()
	rows, _ := o.admin.Query(o.Context(), query)
	texts, err := pgx.CollectRows(rows, pgx.RowTo[string])
	o.must(err)
	return texts
}

// fill gives each heap of threeTables some rows with random ids, and the last heap the most.
func (o *outboxes) fill() {
	o.Helper()
	for i, heap := range []string{"plain", "parent", "child", "early", "late"} {
		year := 2001
		if heap == "early" {
			year = 1999
		}
		o.exec(fmt.Sprintf(`INSERT INTO %[1]s SELECT gen_random_uuid(), 'a', '%[1]s ' || n,
			'%[2]d-01-01Z'::timestamptz + n * interval '1 s' FROM generate_series(1, %[3]d) AS n`, heap, year, 15+12*i))
	}
}

func (o *outboxes) inspect() slot.State {
	o.Helper()
	state, err := slot.Inspect(o.Context(), o.admin, o.cfg.Slot)
	o.must(err)
	return state
}

func (o *outboxes) tables() (tables []Table) {
	o.Helper()
	for cfg, state := range o.inspect().Each(o.cfg.Slot) {
		tables = append(tables, TableOf(cfg, state))
	}
	return tables
}

func (o *outboxes) tryRead(q Query, do func(*Set)) error {
	o.Helper()
	return Read(sandbox.Patient(o.T), o.cfg, o.conn, o.tables(), q, func(_ context.Context, s *Set) error {
		do(s)
		return nil
	})
}

func (o *outboxes) read(q Query, do func(*Set)) {
	o.Helper()
	o.must(o.tryRead(q, do))
}

// rows returns the rows of a set in its order.
func (o *outboxes) rows(s *Set) []Row {
	o.Helper()
	sorted := s.Sorted()
	rows := sorted.Fill(make([]Row, 0, s.Len()))
	o.must(sorted.Err())
	return rows
}

// fetch returns the sorted payloads of rows, and checks that each event is that of its row.
func (o *outboxes) fetch(s *Set, rows []Row) (payloads []string, err error) {
	o.Helper()
	err = s.Fetch(o.Context(), rows, func(i int, _ Order, ev *outbox.Event) error {
		if stream.KeyOf(ev.ID) != rows[i].Key {
			o.Errorf("event %q is not that of its row", ev.Payload)
		}
		payloads = append(payloads, string(ev.Payload))
		return nil
	})
	slices.Sort(payloads)
	return payloads, err
}

// wantRows checks that rows are exactly those with these payloads.
func (o *outboxes) wantRows(what string, s *Set, rows []Row, want ...string) {
	o.Helper()
	got, err := o.fetch(s, rows)
	slices.Sort(want)
	if err != nil || len(rows) != len(want) || !slices.Equal(got, want) {
		const shown = 10
		o.Errorf("%s: %d rows give %d events, want %d: %v\n got %q\nwant %q",
			what, len(rows), len(got), len(want), err, got[:min(len(got), shown)], want[:min(len(want), shown)])
	}
}

// payloads returns the payloads of the rows that meet a condition, by a plain query on each table.
func (o *outboxes) payloads(where string) (all []string) {
	o.Helper()
	for _, table := range o.cfg.Slot.Tables {
		all = append(all, o.texts(`SELECT payload FROM `+table.SQL()+` WHERE `+where)...)
	}
	return all
}

// scan returns a finished scan. It calls between after each piece.
func (o *outboxes) scan(blocks int64, between func()) *Scan {
	o.Helper()
	scan, err := NewScan(o.Context(), o.conn, o.tables())
	o.must(err)
	o.Cleanup(scan.Close)
	for !scan.Done() {
		_, err := scan.Next(o.Context(), o.conn, blocks)
		o.must(err)
		between()
	}
	return scan
}

// numbered returns a UUID whose order is that of n, and numberedSQL does the same for an SQL expression.
func numbered(n int) string { return uuid.MustParse(fmt.Sprintf("%032x", n)).String() }

func numberedSQL(n string) string { return `lpad(to_hex(` + n + `), 32, '0')::uuid` }

func where(condition string) func(Table) string { return func(Table) string { return condition } }
