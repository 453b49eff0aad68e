package delivery

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// With streaming, the stream has the events that a second slot gets with protocol 1: the same payloads, order, positions and
// commit times.
func TestStreamingEqualsProtocol1(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	majors := sandbox.Majors(t)
	for seed := range max(len(majors), sandbox.Scale(1, 3)) { // a seed is expensive, so the majors share them out
		major := majors[seed%len(majors)]
		t.Run(fmt.Sprintf("PostgreSQL %d, seed %d", major, seed), func(t *testing.T) {
			t.Parallel()
			if seed > 0 { // the first has the oldest major, and other tests of streaming have the newest
				sandbox.Full(t)
			}
			compareWithProtocol1(t, major, uint64(seed))
		})
	}
}

const (
	spareColumns  = 40 // before the event's columns, so that dropping one moves those
	drawnSteps    = 500
	lateRollbacks = 4
)

func compareWithProtocol1(t *testing.T, major int, seed uint64) {
	var spare strings.Builder
	for i := range spareColumns {
		fmt.Fprintf(&spare, "spare%d int DEFAULT %d, ", i, i)
	}
	w := harness.New(t, harness.Config{Postgres: streamingPostgres(t, major), Stream: harness.Window100ms, DDL: []string{
		`CREATE TABLE outbox (` + spare.String() + `id uuid NOT NULL, topic text NOT NULL, payload text NOT NULL, part int NOT NULL)
			PARTITION BY LIST (part)`,
		`CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES IN (0)`,
		`CREATE TABLE neighbour (text text)`,
	}})
	w.Exec(`SELECT pg_create_logical_replication_slot('reference', 'pgoutput')`)
	seen := watchStreaming(w)
	d := &drawnWork{t: t, w: w, random: rand.New(rand.NewPCG(seed, 44)), partitions: 1}
	for range 4 {
		d.writers = append(d.writers, &drawnWriter{conn: harness.Connect(t, w)})
	}
	d.start()
	for n := range drawnSteps {
		if d.step(); n%(drawnSteps/lateRollbacks) == 0 {
			d.rollBackAheadOfWalsender()
		}
	}
	d.endAll()
	d.catchUp()

	want := readProtocol1(t, w)
	var got, ids []string
	for _, m := range w.Messages() {
		got = append(got, fmt.Sprint(m.ID, " ", m.Position[strings.Index(m.Position, " ")+1:], " ", m.Header[outbox.HeaderCommittedAt][0], " ", m.Body))
		ids = append(ids, m.ID)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%.2000s", harness.Difference(want, got))
	}
	rows, _ := w.Conn.Query(t.Context(), `SELECT id::text FROM outbox ORDER BY id`)
	inTable, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if slices.Sort(ids); err != nil || !slices.Equal(ids, inTable) {
		t.Errorf("against the table: %v, %v", err, harness.Difference(inTable, ids))
	}
	harness.Stopped(t, d.relay)
	log := d.logs + d.relay.Log()
	t.Logf("%d events; streamed: %d rows, %d commits, %d aborts; %d relays, %d fallbacks",
		len(got), seen.rows.Load(), seen.commits.Load(), seen.aborts.Load(), harness.Lines(log, "relay starts"), harness.Lines(log, fallsBack))
	if seen.rows.Load() == 0 || seen.commits.Load() == 0 || seen.aborts.Load() == 0 {
		t.Error("too little was streamed")
	}
	// Protocol 1 would hide a fault of streaming, so only a rollback to a savepoint, or the server's error after one, may lead to it.
	forced := regexp.MustCompile(`is aborted|to a savepoint|could not map filen`)
	for line := range strings.Lines(log) {
		if (strings.Contains(line, "session ended") || strings.Contains(line, fallsBack)) && !forced.MatchString(line) {
			t.Error(line)
		}
	}
}

// readProtocol1 decodes the reference slot without any code of relay's.
func readProtocol1(t *testing.T, w *harness.World) (events []string) {
	t.Helper()
	rows, _ := w.Conn.Query(t.Context(), `SELECT data FROM pg_logical_slot_peek_binary_changes('reference', NULL, NULL,
		'proto_version', '1', 'publication_names', $1)`, w.Publication)
	var data []byte
	var begin *pglogrepl.BeginMessage
	index, relations := 0, map[uint32]*pglogrepl.RelationMessage{}
	_, err := pgx.ForEachRow(rows, []any{&data}, func() error {
		if data[0] == 'A' { // PostgreSQL 18 can send a Stream Abort under protocol 1, for a subtransaction of which it sends nothing
			return nil
		}
		message, err := pglogrepl.Parse(data)
		switch m := message.(type) {
		case *pglogrepl.BeginMessage:
			begin, index = m, 0
		case *pglogrepl.RelationMessage:
			relations[m.RelationID] = m
		case *pglogrepl.InsertMessage:
			row := map[string][]byte{}
			for i, column := range relations[m.RelationID].Columns {
				row[column.Name] = m.Tuple.Columns[i].Data
			}
			events = append(events, fmt.Sprintf("%s %s %d %s %s",
				row["id"], begin.FinalLSN, index, begin.CommitTime.UTC().Format(time.RFC3339Nano), row["payload"]))
			index++
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return events
}

// drawnWork interleaves the transactions of several sessions, one statement at a time.
type drawnWork struct {
	t      *testing.T
	w      *harness.World
	random *rand.Rand
	relay  *harness.Relay
	logs   string // of earlier relays

	writers  []*drawnWriter
	prepared []string

	events, partitions, added, dropped, names int
}

type drawnWriter struct {
	conn       *pgx.Conn
	open       bool
	savepoints int
}

func (d *drawnWork) start() {
	d.relay = d.w.Start("--audit-every=0")
	harness.Leads(d.t, d.relay)
}

func (d *drawnWork) exec(s *drawnWriter, format string, args ...any) {
	d.t.Helper()
	sql := fmt.Sprintf(format, args...)
	if !s.open {
		s.open, sql = true, "BEGIN; "+sql
	}
	if _, err := s.conn.Exec(d.t.Context(), sql); err != nil {
		d.t.Fatalf("%s: %v", sql, err)
	}
}

func (d *drawnWork) step() {
	s := d.writers[d.random.IntN(len(d.writers))]
	switch n := d.random.IntN(100); {
	case n < 70:
		d.write(s)
	case n < 82:
		d.end(s)
	case n < 85:
		d.endPrepared()
	case n < 93:
		d.catchUp()
		if strings.Contains(d.relay.Log(), fallsBack) { // it would test nothing for an hour
			d.streamAfresh()
		}
	case n < 95:
		change, use := d.drawCatalogChange()
		d.w.Exec(change)
		use(s)
	case n < 98:
		d.migrate(s)
	default:
		d.restart()
	}
}

// write runs a statement that leaves the transaction open.
func (d *drawnWork) write(s *drawnWriter) {
	switch n := d.random.IntN(100); {
	case n < 30:
		d.insert(s, 1+d.random.IntN(3), `'small ' || i`)
	case n < 35:
		d.insert(s, 300, `'many ' || i`)
	case n < 39: // stored out of line, and some larger than relay's read buffer
		d.insert(s, 1, fmt.Sprintf(`(SELECT string_agg(md5(i || ' ' || j), '') FROM generate_series(1, %d) j)`, 100+d.random.IntN(12_000)))
	case n < 60: // more than 4096 changes are read back from a spill file in pieces
		d.exec(s, `INSERT INTO neighbour SELECT 'x' FROM generate_series(1, %d)`, []int{10, 600, 600, 5000}[d.random.IntN(4)])
	case n < 80 || s.savepoints == 0:
		d.exec(s, `SAVEPOINT s%d`, s.savepoints)
		s.savepoints++
	case n < 90:
		s.savepoints = d.random.IntN(s.savepoints)
		d.exec(s, `RELEASE s%d`, s.savepoints)
	default:
		s.savepoints = 1 + d.random.IntN(s.savepoints)
		d.exec(s, `ROLLBACK TO s%d`, s.savepoints-1)
	}
}

func (d *drawnWork) insert(s *drawnWriter, rows int, payload string) {
	d.exec(s, `INSERT INTO outbox (id, topic, payload, part) SELECT %s, 'drawn', %s, i %% %d FROM generate_series(%d, %d) i`,
		fixture.IDSQL, payload, d.partitions, d.events+1, d.events+rows)
	d.events += rows
}

func (d *drawnWork) end(s *drawnWriter) {
	switch n := d.random.IntN(10); {
	case !s.open:
	case n < 6:
		d.exec(s, `COMMIT`)
	case n < 8 || len(d.prepared) == maxPrepared:
		d.exec(s, `ROLLBACK`)
	default:
		d.names++
		d.prepared = append(d.prepared, fmt.Sprint("p", d.names))
		d.exec(s, `PREPARE TRANSACTION 'p%d'`, d.names)
	}
	s.open, s.savepoints = false, 0
}

func (d *drawnWork) endPrepared() {
	if len(d.prepared) > 0 {
		d.w.Exec([]string{"COMMIT", "COMMIT", "ROLLBACK"}[d.random.IntN(3)] + " PREPARED '" + d.prepared[0] + "'")
		d.prepared = d.prepared[1:]
	}
}

func (d *drawnWork) endAll() {
	for _, s := range d.writers {
		d.end(s)
	}
	for len(d.prepared) > 0 {
		d.endPrepared()
	}
}

// migrate changes the outbox among the rows of one transaction. The change may be rolled back. It needs the table to itself.
func (d *drawnWork) migrate(s *drawnWriter) {
	d.endAll()
	if d.random.IntN(3) == 0 {
		d.w.Exec(fmt.Sprintf(`CREATE TABLE outbox_%[1]d PARTITION OF outbox FOR VALUES IN (%[1]d)`, d.partitions))
		d.partitions++
	}
	for n := range 12 {
		switch {
		case n == 3:
			d.added++
			d.exec(s, `ALTER TABLE outbox ADD COLUMN added%d text DEFAULT 'added'`, d.added)
		case n == 7 && d.dropped < spareColumns:
			d.exec(s, `ALTER TABLE outbox DROP COLUMN spare%d`, d.dropped)
			d.dropped++
		default:
			d.write(s)
		}
	}
	d.endAll()
}

// drawCatalogChange creates a table. It returns a statement that changes the table beside open transactions, and a write that
// PostgreSQL can only decode with a catalog that has this change.
func (d *drawnWork) drawCatalogChange() (change string, use func(*drawnWriter)) {
	d.names++
	table, part := fmt.Sprint("beside_", d.names), -d.names
	d.w.Exec(`CREATE TABLE ` + table + ` (LIKE outbox INCLUDING DEFAULTS)`)
	if change = `TRUNCATE ` + table; d.random.IntN(2) == 0 {
		change = fmt.Sprintf(`ALTER TABLE outbox ATTACH PARTITION %s FOR VALUES IN (%d)`, table, part)
	}
	return change, func(s *drawnWriter) {
		d.events++
		d.exec(s, `INSERT INTO %s (id, topic, payload, part) SELECT %s, 'drawn', 'beside', %d FROM (VALUES (%d)) AS v (i)`, table, fixture.IDSQL, part, d.events)
	}
}

// rollBackAheadOfWalsender has the walsender stream a subtransaction that is already rolled back, and during which another
// session has changed the catalog. Single steps would rarely line up like that.
func (d *drawnWork) rollBackAheadOfWalsender() {
	d.endAll()
	change, use := d.drawCatalogChange()
	d.catchUp()
	d.stop()
	s, other := d.writers[0], d.writers[1]
	for _, act := range []func(){
		func() { d.exec(s, `SAVEPOINT late; INSERT INTO neighbour VALUES ('x')`) },
		func() { d.w.Exec(change) },
		func() { d.exec(s, bulkSQL+`; ROLLBACK TO late`) },
		func() { use(s) },
	} {
		if act(); d.random.IntN(2) == 0 {
			d.insert(other, 1, `'small ' || i`)
		}
	}
	d.exec(s, `COMMIT`)
	s.open = false
	d.start()
	d.streamAfresh()
}

// streamAfresh starts a relay that no transaction so far can make fall back.
func (d *drawnWork) streamAfresh() {
	d.endAll()
	d.catchUp()
	d.restart()
}

// catchUp lets relay read and confirm the WAL so far, which the next walsender then spills instead of streaming it.
func (d *drawnWork) catchUp() {
	d.w.Exec(`INSERT INTO neighbour VALUES ('flush')`)
	d.w.WaitConfirmed()
}

func (d *drawnWork) restart() {
	d.stop()
	d.start()
}

func (d *drawnWork) stop() {
	if d.random.IntN(2) == 0 {
		d.relay.Crash()
	} else {
		harness.Stopped(d.t, d.relay)
	}
	d.logs += d.relay.Log()
}
