package rowset

import (
	"slices"
	"testing"
	"time"
)

// A walk has each row of each table in one slice, also those a microsecond behind an edge and those without a finite
// time. The last table is the densest, and has no time zone.
func TestWalkMeetsEachRowOnce(t *testing.T) {
	t.Parallel()
	o := newOutboxes(t, `CREATE TABLE sparse `+columns+`; CREATE TABLE dense (LIKE sparse);
		ALTER TABLE dense ALTER created_at TYPE timestamp`, "sparse", "dense")
	o.exec(`INSERT INTO sparse SELECT gen_random_uuid(), 'a', 'sparse ' || n, '2001-01-01Z'::timestamptz + n * interval '1 us'
			FROM generate_series(-5, 40, 5) AS n;
		INSERT INTO dense SELECT gen_random_uuid(), 'a', 'dense ' || n, '2001-01-01'::timestamp + n * interval '1 us'
			FROM generate_series(1, 20) AS n;
		INSERT INTO dense SELECT gen_random_uuid(), 'a', coalesce(at, 'none'), at::timestamp
			FROM unnest('{infinity,-infinity,NULL}'::text[]) AS at`)
	want := o.payloads("true")
	slices.Sort(want)
	tables := o.tables()
	const most = 3
	for _, newestFirst := range []bool{false, true} {
		var got []string
		for w := (Walk{Rest: AllRows(), NewestFirst: newestFirst}); !w.Done() && len(got) <= len(want); {
			slice, rest, err := w.Next(t.Context(), o.conn, tables, most)
			o.must(err)
			for _, table := range tables {
				rows := o.texts(`SELECT payload FROM ` + table.From.SQL() + ` WHERE ` + slice.Filter(table))
				if len(rows) > most && !slice.Null || len(rows) > most+1 {
					t.Errorf("newest first = %t: a slice has the rows %q", newestFirst, rows)
				}
				got = append(got, rows...)
			}
			w = rest
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("newest first = %t: the walk has met %q, want %q", newestFirst, got, want)
		}
	}

	o.read(Query{}, func(s *Set) {
		for _, r := range o.rows(s) {
			table := s.Tables[r.Source]
			query := `SELECT payload FROM ` + table.From.SQL() + ` WHERE ctid = '` + r.TID() + `' AND `
			if len(o.texts(query+NoRows().With(r).Filter(table))) != 1 {
				t.Errorf("the slice around row %+v lacks it", r)
			}
		}
	})
}

// The rows since a time include one of exactly that time, one without a time, and one whose local time lags behind.
func TestMayBeSinceLeavesOutOnlyCertainlyOlderRows(t *testing.T) {
	t.Parallel()
	o := newOutboxes(t, `CREATE TABLE zoned `+columns+`; CREATE TABLE local (LIKE zoned);
		ALTER TABLE local ALTER created_at TYPE timestamp`, "zoned", "local")
	o.exec(`INSERT INTO zoned (payload, created_at) VALUES
			('older', '2001-01-01 11:59:59.999999Z'), ('exact', '2001-01-01 12:00Z'), ('undated', NULL);
		INSERT INTO local (payload, created_at) VALUES ('older', '2000-12-31 23:59:59'), ('western', '2001-01-01 00:00');
		UPDATE zoned SET id = gen_random_uuid(), topic = 'a';
		UPDATE local SET id = gen_random_uuid(), topic = 'a'`)
	since := time.Date(2001, 1, 1, 12, 0, 0, 0, time.UTC)
	o.read(Query{Filter: func(table Table) string { return table.MayBeSince(since) }}, func(s *Set) {
		o.wantRows("since noon", s, o.rows(s), "exact", "undated", "western")
	})
}
