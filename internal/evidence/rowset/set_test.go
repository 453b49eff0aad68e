package rowset

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/relay/relay/outbox"
)

// However the tables are read, each row of each heap comes once, and is not mistaken for another at the same place.
func TestEveryRowIsReadOnce(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.fill()
	// Without parentheses around this filter, its second half would escape the range of a piece.
	const some = `payload LIKE '%1' OR payload LIKE 'late%'`
	queries := map[string]Query{
		"without a snapshot":  {},
		"in a snapshot":       {Consistent: true},
		"in a brief snapshot": {Consistent: true, Brief: true},
		"filtered":            {Filter: where(some)},
		"through an index":    {Filter: where(some), Indexed: true, Consistent: true},
	}
	for _, blocks := range []int64{1, 2, 3, 5, 1000} {
		queries[fmt.Sprintf("scanned by %d blocks", blocks)] = Query{Scan: o.scan(blocks, func() {})}
	}
	for name, q := range queries {
		want := o.payloads("true")
		if q.Filter != nil {
			want = o.payloads(some)
		}
		o.read(q, func(s *Set) {
			rows := o.rows(s)
			o.wantRows(name, s, rows, want...)
			for _, r := range rows {
				heaps := s.Tables[r.Source].Heaps
				inItsTable := slices.ContainsFunc(heaps, func(h Heap) bool { return h.OID == r.Heap })
				if !inItsTable || !s.MayHave(r.Key) {
					t.Fatalf("%s: row %+v is ascribed to another table, or its id is denied", name, r)
				}
			}
		})
	}
}

// A statement reads pieceBlocks blocks. The last heap has one row in each block, and one block more than that.
func TestRowBehindTheFirstPieceIsRead(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.exec(fmt.Sprintf(`INSERT INTO late SELECT gen_random_uuid(), repeat('a', 500), n FROM generate_series(0, %d) AS n`,
		pieceBlocks))
	edges := fmt.Sprintf(`payload = '0' OR payload::int >= %d`, pieceBlocks-1)
	o.read(Query{Filter: where(edges), Consistent: true}, func(s *Set) {
		rows := o.rows(s)
		if len(rows) != 3 || slices.MaxFunc(rows, ByLocation).Block != pieceBlocks {
			t.Errorf("the rows are %+v, want the first one and the two around the end of the first piece", rows)
		}
	})
}

// The times of the set decide which receipts are read, so they must include those of the last table.
func TestSetSpansTheTimesOfAllTables(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.fill()
	o.exec(`INSERT INTO plain VALUES (gen_random_uuid(), 'a', 'undated', NULL)`)
	span := o.texts(`SELECT (extract(epoch FROM min(created_at)) * 1e6)::bigint || ' '
		|| (extract(epoch FROM max(created_at)) * 1e6)::bigint FROM parted`)[0]
	o.read(Query{}, func(s *Set) {
		if got := fmt.Sprint(s.Created.From, s.Created.To); got != span || !s.Undated {
			t.Errorf("the set spans %s, want %s; undated = %t", got, span, s.Undated)
		}
	})
}

// A rewrite moves every row, so a read that has missed some must fail, be it only the last heap's.
func TestRewriteOfTheLastHeapIsNoticed(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.fill()
	const rewrite = `VACUUM FULL late`
	// The filter of a table is asked for just before that table is read.
	rewriting := func(table Table) string {
		if table.From.Name == "parted" {
			o.exec(rewrite)
		}
		return ""
	}
	scanned := o.scan(1, func() {})
	o.exec(rewrite)
	for name, q := range map[string]Query{
		"after a scan":     {Scan: scanned},
		"in pieces":        {Filter: rewriting},
		"through an index": {Filter: rewriting, Indexed: true},
	} {
		if err := o.tryRead(q, func(*Set) {}); !errors.Is(err, ErrRewritten) {
			t.Errorf("%s: error = %v", name, err)
		}
	}
	o.read(Query{Consistent: true, Brief: true}, func(s *Set) {
		o.exec(rewrite)
		if _, err := o.fetch(s, o.rows(s)); !errors.Is(err, ErrChanged) || !errors.Is(err, ErrRewritten) {
			t.Errorf("after a brief snapshot: error = %v", err)
		}
	})

	scanned = o.scan(1, func() {})
	o.exec(`ALTER TABLE parted RENAME TO former; CREATE TABLE parted (LIKE former)`)
	if err := o.tryRead(Query{Scan: scanned}, func(*Set) {}); err == nil {
		t.Error("the rows of a scan pass for those of a table that has replaced the last one")
	}
}

// The last row changes after the ids were read. Only a lasting snapshot still returns it, and no other row stands in.
func TestChangedRowIsNeverMistakenForTheOneThatWasRead(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.fill()
	const update = `UPDATE late SET topic = 'b' WHERE payload = 'late 63'`
	all := o.payloads("true")
	others := o.payloads(`payload <> 'late 63'`)
	slices.Sort(others)

	o.read(Query{Consistent: true}, func(s *Set) {
		o.exec(update)
		o.wantRows("in a snapshot", s, o.rows(s), all...)
	})
	o.read(Query{Consistent: true, Brief: true}, func(s *Set) {
		rows := o.rows(s)
		o.must(s.CheckUnchanged(t.Context(), rows))
		o.exec(update)
		got, err := o.fetch(s, rows)
		if !errors.Is(err, ErrChanged) || !slices.Equal(got, others) {
			t.Errorf("after a brief snapshot: %d events, want %d; error = %v", len(got), len(others), err)
		}
		if err := s.CheckUnchanged(t.Context(), rows); !errors.Is(err, ErrChanged) {
			t.Errorf("the check returned %v", err)
		}
	})

	// The place of this row has a version of another id by now, as after a deletion, a VACUUM and an insert.
	displaced := func(s *Set) []Row {
		r := o.rows(s)[0]
		r.Key[0]++
		r.Xmin--
		return []Row{r}
	}
	o.read(Query{}, func(s *Set) {
		if got, err := o.fetch(s, displaced(s)); err != nil || len(got) > 0 {
			t.Errorf("without a snapshot the successor is returned: %q, %v", got, err)
		}
	})
	o.read(Query{Consistent: true, Brief: true}, func(s *Set) {
		if err := s.CheckUnchanged(t.Context(), displaced(s)); !errors.Is(err, ErrChanged) {
			t.Errorf("the successor passes for the row: %v", err)
		}
	})
	o.read(Query{Consistent: true}, func(s *Set) {
		rows := o.rows(s)
		rows[len(rows)-1].Block += 1000
		if _, err := o.fetch(s, rows); err == nil {
			t.Error("a row that the snapshot does not return is left out silently")
		}
	})
}

// A scan reads a row twice if that moves ahead of it. Only the versions that are gone are dropped, and rows that really
// share an id stay, also beyond the first batch of them.
func TestScanKeepsOneVersionOfAMovedRow(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.exec(`INSERT INTO early VALUES ('ffffffff-ffff-ffff-ffff-ffffffffffff', 'a', 'moved', '1999-01-01Z'),
		(gen_random_uuid(), 'a', 'moved and deleted', '1999-01-01Z')`)
	o.exec(fmt.Sprintf(`INSERT INTO late SELECT %s, 'a', n FROM generate_series(0, %d) AS n`, numberedSQL("n / 2"), FetchRows+2))
	// The deletion makes room for the moved rows in the last block.
	o.exec(`INSERT INTO late SELECT gen_random_uuid(), 'a', 'filler' FROM generate_series(1, 20)`)
	o.exec(`DELETE FROM late WHERE payload = 'filler'; ALTER TABLE late SET (fillfactor = 100)`)
	scan, err := NewScan(t.Context(), o.conn, o.tables())
	o.must(err)
	defer scan.Close()
	_, err = scan.Next(t.Context(), o.conn, 2)
	o.must(err)
	o.exec(`UPDATE parted SET created_at = NULL WHERE payload LIKE 'moved%'`)
	_, err = scan.Next(t.Context(), o.conn, 1000)
	o.must(err)
	if rows := len(o.payloads("true")); !scan.Done() || scan.rows.Len() != rows+2 {
		t.Fatalf("the scan has read %d versions of %d rows, want two rows twice", scan.rows.Len(), rows)
	}
	o.exec(`DELETE FROM parted WHERE payload = 'moved and deleted'`)
	want := o.payloads("true")
	o.read(Query{Scan: scan}, func(s *Set) { o.wantRows("after the scan", s, o.rows(s), want...) })
}

// A repair that replaces a slot must read exactly the rows that the new slot does not deliver, in every table.
func TestExportedSnapshotHidesLaterRows(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.fill()
	want := o.payloads("true")
	var snapshot string
	exporter, err := o.connect().Begin(t.Context())
	o.must(err)
	o.must(exporter.QueryRow(t.Context(), `SELECT pg_export_snapshot()`).Scan(&snapshot))
	o.fill()
	locked := func(Table) string {
		const query = `SELECT DISTINCT relation::regclass::text FROM pg_locks JOIN pg_database d ON d.oid = database
			WHERE datname = current_database() AND relation = 'late'::regclass`
		if len(o.texts(query)) == 0 {
			t.Error("the last heap is not locked, so a rewrite could hide its rows from the snapshot")
		}
		return ""
	}
	o.read(Query{Consistent: true, Snapshot: snapshot, Filter: locked}, func(s *Set) {
		o.wantRows("in the exported snapshot", s, o.rows(s), want...)
	})
}

// A condition selects among the given rows only, and each event keeps the index of its row.
func TestFetchWhereKeepsToItsRows(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.fill()
	o.exec(`ALTER TABLE plain ADD extra int; ALTER TABLE parent ADD extra int`)
	o.read(Query{Consistent: true, Filter: where(`payload LIKE '% 2'`)}, func(s *Set) {
		rows := o.rows(s)
		slices.SortFunc(rows, ByLocation)
		var got []string
		const condition = `payload LIKE 'child%' OR payload LIKE 'late%'`
		o.must(s.FetchWhere(t.Context(), rows, condition, func(i int, _ Order, ev *outbox.Event) error {
			got = append(got, fmt.Sprintf("%d: %s", i, ev.Payload))
			return nil
		}))
		if want := []string{"2: child 2", "4: late 2"}; !slices.Equal(got, want) {
			t.Errorf("the events are %q, want %q", got, want)
		}
	})
	o.read(Query{}, func(s *Set) {
		for _, condition := range []string{`extra = 1`, `false) OR (true`} {
			if s.CheckCondition(t.Context(), condition) == nil {
				t.Errorf("condition %q is accepted", condition)
			}
		}
	})
}
