package rowset

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/stream"
)

// An event whose row is not found counts as deleted. The row may be in the last heap, unselected, or younger than the
// snapshot.
func TestHasRowLooksInTheLastTable(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.fill()
	for _, q := range []Query{{}, {Consistent: true}, {Consistent: true, Brief: true}} {
		const selectedID, unselectedID, youngID, unknownID = 1, 2, 3, 4
		o.exec(`DELETE FROM late; INSERT INTO late VALUES ('` + numbered(selectedID) + `', 'selected'),
			('` + numbered(unselectedID) + `', 'a')`)
		q.Filter = where(selected)
		o.read(q, func(s *Set) {
			o.exec(`INSERT INTO late VALUES ('` + numbered(youngID) + `', 'a')`)
			if q.Consistent { // the snapshot has had the row, so a later deletion does not count
				o.exec(`DELETE FROM late WHERE ` + selected)
			}
			for n := selectedID; n <= unknownID; n++ {
				for _, id := range []string{numbered(n), ""} {
					found, err := s.HasRow(t.Context(), o.admin, id, stream.KeyOf(numbered(n)))
					if found != (n != unknownID) || err != nil {
						t.Errorf("consistent %t, brief %t: row %d by id %q: %t, %v", q.Consistent, q.Brief, n, id, found, err)
					}
				}
			}
		})
	}
}

// Deletions in any table mean that the tables may not have every event.
func TestDeletionsInTheLastTableCount(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	deletions := func(q Query, meanwhile string) (found bool) {
		t.Helper()
		o.read(q, func(s *Set) {
			o.exec(meanwhile)
			var err error
			found, err = s.Deletions(t.Context())
			o.must(err)
		})
		return found
	}
	const insert = `INSERT INTO late VALUES (gen_random_uuid(), 'a', '');`
	o.exec(`INSERT INTO plain VALUES (gen_random_uuid(), 'a', '')`)
	if deletions(Query{}, "") {
		t.Error("nothing was deleted")
	}

	t.Log("the last table has a page and no row, and PostgreSQL has counted no deletion")
	o.exec(`ALTER TABLE late SET (autovacuum_enabled = false)`)
	o.exec(`BEGIN;` + insert + `ROLLBACK`)
	if !deletions(Query{}, "") {
		t.Error("the empty page is not noticed")
	}
	if !deletions(Query{Consistent: true, Brief: true}, insert) {
		t.Error("an insert after a brief snapshot hides the empty page")
	}

	t.Log("the last heap has a row, and PostgreSQL has counted a deletion there")
	deleter := o.connect()
	_, err := deleter.Exec(t.Context(), `DELETE FROM late;`+insert)
	o.must(err)
	o.must(deleter.Close(t.Context())) // a session reports its counters when it ends
	sandbox.WaitFor(t, sandbox.Patience, "the statistics", func() (bool, error) {
		return o.texts(`SELECT pg_stat_get_tuples_deleted('late'::regclass)::text`)[0] != "0", nil
	})
	if !deletions(Query{}, "") {
		t.Error("the counted deletion is not noticed")
	}
}

// No query sees the rows of a partition that retention has detached, and may bring back.
func TestDetachingPartitionOfTheLastTableIsNoticed(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	mark := func(table string) string {
		return `COMMENT ON TABLE early IS '` + Detaching + `: public.` + table + ` early'`
	}
	pending := func(is string) string {
		return `UPDATE pg_inherits SET inhdetachpending = ` + is + ` WHERE inhrelid = 'early'::regclass`
	}
	for _, step := range []struct {
		name, sql string
		want      bool
	}{
		{"marked, but attached", mark("parted"), false},
		{"half detached", pending("true"), true},
		{"detached and marked", pending("false") + `; ALTER TABLE parted DETACH PARTITION early`, true},
		{"detached from another table", mark("other"), false},
	} {
		o.exec(step.sql)
		if has, err := HasDetaching(t.Context(), o.conn, o.tables()); has != step.want || err != nil {
			t.Errorf("%s: %t, %v", step.name, has, err)
		}
	}
}

// The tables count as indexed only if the last heap is, by an index that has all of its rows.
func TestIndexOfTheLastHeapDecides(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.exec(`CREATE INDEX ON plain (id); CREATE INDEX ON parent (id); CREATE INDEX ON child (id); CREATE INDEX ON early (id)`)
	for _, index := range []string{`(topic, id)`, `(id) WHERE topic = 'a'`, `USING hash (id)`, `(id, topic)`} {
		o.exec(`CREATE INDEX ON late ` + index)
		indexed, err := FindsSameIDs(t.Context(), o.conn, o.tables())
		if indexed != (index == `(id, topic)`) || err != nil {
			t.Errorf("with an index %s: %t, %v", index, indexed, err)
		}
	}
}

// A random id is never used again, but an id that only looks random may be. One derived id shows that, for its table.
func TestDerivedIDOfTheLastTableCounts(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.exec(state.DDL)
	o.exec(`INSERT INTO plain VALUES (gen_random_uuid());
		INSERT INTO late VALUES (gen_random_uuid()), ('` + numbered(1) + `'), (gen_random_uuid())`)
	if random, err := SampleIsRandom(t.Context(), o.conn, "s", o.tables()); random || err != nil {
		t.Errorf("the sample is random: %t, %v", random, err)
	}
	for _, q := range []Query{{}, {Scan: o.scan(1, func() {})}} {
		o.read(q, func(s *Set) {
			for _, r := range o.rows(s) {
				if s.RandomID(&r) != (r.Source == 0) {
					t.Errorf("scan %t: an id of table %d counts as random: %t", q.Scan != nil, r.Source, s.RandomID(&r))
				}
			}
		})
	}
}

// A table counts as unchanged only if its last heap is, too.
func TestActivityOfTheLastHeapShows(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	parted := o.tables()[2]
	var seen []string
	for _, change := range []string{``, `INSERT INTO late VALUES (gen_random_uuid())`, `VACUUM FULL late`} {
		o.exec(change)
		activity, err := parted.Activity(t.Context(), o.conn)
		if err != nil || slices.Contains(seen, activity) {
			t.Errorf("%q does not show: %v", change, err)
		}
		seen = append(seen, activity)
	}
}

// Each table has joined its own publication in its own transaction, whatever a neighbour has published before.
func TestReadableKnowsWhenEachTableHasJoined(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.exec(`CREATE PUBLICATION neighbour FOR TABLE plain, parent, parted WITH (publish = 'insert')`)
	o.exec(`CREATE PUBLICATION p WITH (publish = 'insert', publish_via_partition_root)`)
	var joined []uint32
	for _, table := range o.cfg.Slot.Tables {
		o.exec(`BEGIN; ALTER PUBLICATION p ADD TABLE ` + table.SQL())
		var xid uint32
		o.must(o.admin.QueryRow(t.Context(), `SELECT pg_current_xact_id()::xid`).Scan(&xid))
		o.exec(`COMMIT`)
		joined = append(joined, xid)
	}
	catalog := o.inspect()
	tables, _, err := Readable(t.Context(), o.conn, o.cfg.Slot, catalog)
	if err != nil || !slices.EqualFunc(tables, joined, func(t Table, xid uint32) bool { return t.Joined == xid }) {
		t.Errorf("tables %+v, %v; want them joined by %v", tables, err, joined)
	}

	t.Log("row level security hides rows of the middle table")
	catalog.Tables[0].Rights.RowSecurity = true // the catalog has the tables by name, so this is parent
	tables, skipped, err := Readable(t.Context(), o.conn, o.cfg.Slot, catalog)
	if err != nil || len(tables) != 2 || tables[1].From.Name != "parted" || Hidden(skipped) == nil {
		t.Errorf("%d tables are readable, and %+v are skipped: %v", len(tables), skipped, err)
	}
}

// A policy that came after the inspection must make the read fail, instead of hiding rows.
func TestRowSecurityOfTheLastTableFailsTheRead(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.fill()
	o.exec(`ALTER TABLE parted ENABLE ROW LEVEL SECURITY`)
	_, err := o.conn.Exec(t.Context(), `RESET ALL; SET ROLE pg_read_all_data`)
	o.must(err)
	o.cfg.BeforeConnect = func(_ context.Context, cc *pgx.ConnConfig) error {
		cc.RuntimeParams["role"] = "pg_read_all_data"
		return nil
	}
	scan, err := NewScan(t.Context(), o.conn, o.tables())
	o.must(err)
	defer scan.Close()
	_, errScan := scan.Next(t.Context(), o.conn, 1000)
	errSnapshot := o.tryRead(Query{Consistent: true}, func(*Set) {})
	for name, err := range map[string]error{"a scan": errScan, "a snapshot": errSnapshot} {
		const insufficientPrivilege = "42501"
		if refusal, is := errors.AsType[*pgconn.PgError](err); !is || refusal.Code != insufficientPrivilege {
			t.Errorf("%s: error = %v", name, err)
		}
	}
}
