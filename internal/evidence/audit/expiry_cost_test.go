package audit

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
)

// replaceLast creates the last table anew, with an index on created_at in each of its relations.
func (s *ledgerScene) replaceLast(ddl string) {
	s.t.Helper()
	s.exec(`DROP TABLE last CASCADE; ` + ddl + `; CREATE INDEX ON last (created_at);
		ALTER PUBLICATION ` + s.Slot.Publication + ` ADD TABLE last`)
}

// probe asks the tables all that the expiry of a segment asks, and returns the span that it would note as forgotten.
func (s *ledgerScene) probe(now *facts, created ledger.Span) ledger.Span {
	s.t.Helper()
	s.must(rowset.PreferIndexes(s.ctx, s.conn))
	segment := ledger.Segment{Created: created}
	_, err := now.needs(s.ctx, s.conn, &segment)
	s.must(err)
	forgotten, err := now.emptyAround(s.ctx, s.conn, segment)
	s.must(err)
	return forgotten
}

// buffersDuring counts the accesses to the tables and their indexes, the planner's included.
func (s *ledgerScene) buffersDuring(do func()) int {
	s.t.Helper()
	count := func() int {
		n, err := strconv.Atoi(s.text(`SELECT sum(pg_stat_get_xact_blocks_fetched(oid)) FROM pg_class
			WHERE relnamespace = 'public'::regnamespace`))
		s.must(err)
		return n
	}
	s.exec(`BEGIN`) // between transactions, the session reports its counts and resets them
	defer s.exec(`COMMIT`)
	before := count()
	do()
	return count() - before
}

// Retention has deleted all but the newest rows, and the segment with the last hundred of the deleted ones expires.
func TestDeadRowsAddNothingToAnExpiry(t *testing.T) {
	t.Parallel()
	const noVacuum = ` WITH (autovacuum_enabled = false)`
	for name, ddl := range map[string]string{
		"a plain table": `CREATE TABLE last (LIKE first)` + noVacuum,
		"no time zone":  `CREATE TABLE last (id uuid, topic text, payload jsonb, created_at timestamp)` + noVacuum,
		"partitions by topic": `CREATE TABLE last (LIKE first) PARTITION BY LIST (topic);
			CREATE TABLE rest PARTITION OF last DEFAULT` + noVacuum,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "a plain table")
			s := newLedgerScene(t)
			s.reset()
			buffersBeside := func(dead int64) int {
				s.replaceLast(ddl)
				s.exec(fmt.Sprintf(`SET TimeZone = 'UTC';
					INSERT INTO last (created_at) SELECT timestamptz 'epoch' + i * interval '1 us' FROM generate_series(1, %[1]d + 500) i;
					DELETE FROM last WHERE created_at <= timestamptz 'epoch' + %[1]d * interval '1 us'`, dead))
				s.exec(`ANALYZE last`)
				now := s.look()
				now.header.Forgotten = []ledger.Span{{From: 1, To: dead - 110}}
				return s.buffersDuring(func() {
					if got := s.probe(now, ledger.Span{From: dead - 99, To: dead}); got != (ledger.Span{From: 1, To: dead}) {
						t.Errorf("the span %v is forgotten after %d rows", got, dead)
					}
				})
			}
			few := buffersBeside(5000)
			many := buffersBeside(50_000)
			t.Logf("%d buffers, and %d beside ten times the dead rows", few, many)
			if few == 0 || many > 2*few { // a span can cross the end of a block
				t.Error("the expiry's cost does not follow its span")
			}
		})
	}
}

// A probe that locked every partition would wait for a migration of any of them.
func TestProbeLocksOnlyThePartitionsOfItsSpan(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	s.reset()
	partitionsOf := func(parent string) string {
		return `CREATE TABLE own PARTITION OF ` + parent + ` FOR VALUES FROM (MINVALUE) TO ('2000-01-01');
			CREATE TABLE later PARTITION OF ` + parent + ` FOR VALUES FROM ('2000-01-01') TO (MAXVALUE)`
	}
	for name, ddl := range map[string]string{
		"by time": `CREATE TABLE last (LIKE first) PARTITION BY RANGE (created_at);` + partitionsOf("last"),
		"by topic, and then by time": `CREATE TABLE last (LIKE first) PARTITION BY LIST (topic);
			CREATE TABLE rest PARTITION OF last DEFAULT PARTITION BY RANGE (created_at);` + partitionsOf("rest"),
	} {
		s.replaceLast(ddl)
		now := s.look()
		s.exec(`BEGIN`)
		s.probe(now, ledger.Span{From: 100, To: 200})
		locked := s.text(`SELECT string_agg(relname, ' ') FROM pg_locks JOIN pg_class ON oid = relation
			WHERE pid = pg_backend_pid() AND relname IN ('own', 'later')`)
		s.exec(`COMMIT`)
		if locked != "own" {
			t.Errorf("%s: the probe has locked %q", name, locked)
		}
	}
}

// The times from 100 to 200 are forgotten already. A row outside them must not become unknown.
func TestForgottenSpansMergeOnlyAcrossAnEmptyGap(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	span := func(from, to int64) ledger.Span { return ledger.Span{From: from, To: to} }
	for name, c := range map[string]struct {
		segment ledger.Span
		row     int64
		want    ledger.Span
	}{
		"an empty gap":               {span(300, 400), 401, span(100, 400)},
		"a row at the gap's start":   {span(300, 400), 201, span(300, 400)},
		"a row at the gap's end":     {span(300, 400), 299, span(300, 400)},
		"a gap of one microsecond":   {span(202, 400), 201, span(202, 400)},
		"no gap":                     {span(201, 400), 99, span(100, 400)},
		"an overlap":                 {span(150, 400), 99, span(100, 400)},
		"an older segment":           {span(10, 20), 9, span(10, 200)},
		"a row after an older one":   {span(10, 20), 21, span(10, 20)},
		"a row that is forgotten":    {span(300, 400), 200, span(100, 400)},
		"a row in the segment":       {span(300, 400), 400, ledger.Span{}},
		"a segment without any time": {ledger.Span{}, 500, ledger.Span{}},
	} {
		s.reset()
		s.insert("first", c.row)
		now := s.look()
		now.header.Forgotten = []ledger.Span{span(100, 200)}
		if got := s.probe(now, c.segment); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
