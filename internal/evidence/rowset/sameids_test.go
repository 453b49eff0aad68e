package rowset

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/stream"
)

// selected is a filter that is NULL for a row without a topic. Such a row is outside the filter, too.
const selected = `topic = 'selected'`

const indexes = `CREATE INDEX ON plain (id); CREATE INDEX ON parent (id); CREATE INDEX ON child (id);
	CREATE INDEX ON parted (id); CREATE INDEX ON parted (created_at);`

// wantSameIDs checks that both ways to find the other rows with a selected row's id find those with these payloads.
func (o *outboxes) wantSameIDs(what string, want ...string) {
	o.Helper()
	chosen := o.payloads(selected)
	for _, indexed := range []bool{false, true} {
		o.read(Query{Filter: where(selected), SameIDs: true, Indexed: indexed, Consistent: true}, func(s *Set) {
			var own, others []Row
			for _, r := range o.rows(s) {
				switch {
				case !r.OnlySameID:
					own = append(own, r)
				// A scan may add rows with other ids. Those with a selected row's id must follow that row.
				case len(own) > 0 && own[len(own)-1].Key == r.Key:
					others = append(others, r)
				}
			}
			how := fmt.Sprintf("%s, indexed = %t", what, indexed)
			o.wantRows(how+", selected", s, own, chosen...)
			o.wantRows(how+", with the same id", s, others, want...)
		})
	}
}

// A receipt may be that of another row with the same id. A comparison that misses that row takes the selected one for
// delivered.
func TestRowWithTheSameIDIsFoundAnywhere(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.exec(indexes)
	o.fill()
	o.exec(`INSERT INTO plain SELECT ` + numberedSQL("n") + `, 'selected', n FROM generate_series(1, 6) AS n`)
	var twins []string
	for i, twin := range []struct{ name, table, topic, created string }{
		{"in the same table", "plain", "'a'", "now()"},
		{"in a child", "child", "'a'", "now()"},
		{"in the first partition", "parted", "'a'", "'1999-01-01Z'"},
		{"the newest row", "parted", "'a'", "'2100-01-01Z'"},
		{"without a time", "parted", "'a'", "NULL"},
		{"the filter is NULL", "parted", "NULL", "now()"},
	} {
		o.exec(fmt.Sprintf(`INSERT INTO %s VALUES ('%s', %s, '%s', %s)`,
			twin.table, numbered(i+1), twin.topic, twin.name, twin.created))
		twins = append(twins, twin.name)
	}
	o.wantSameIDs("three tables", twins...)

	for _, indexed := range []bool{false, true} {
		o.read(Query{Filter: where(selected), Indexed: indexed, Consistent: true}, func(s *Set) {
			wanted := extsort.New(byID, true)
			defer wanted.Close()
			var keys []stream.Key
			for _, r := range o.rows(s) {
				wanted.Add(r)
				keys = append(keys, r.Key)
			}
			var found []Row
			o.must(s.FindUnselected(t.Context(), wanted, func(r Row) {
				if slices.Contains(keys, r.Key) && !slices.Contains(o.rows(s), r) {
					found = append(found, r)
				}
			}))
			o.wantRows("unselected", s, found, twins...)
			if indexed {
				o.must(s.AddByID(t.Context(), keys))
				o.wantRows("added by id", s, o.rows(s), slices.Concat(o.payloads(selected), twins)...)
			}
		})
	}
}

// The search reads the range between the ids of a batch up to a limit, and asks for FetchRows ids at a time.
func TestRowWithTheSameIDIsFoundBehindALimit(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	o.exec(indexes)
	insert := func(topic, payload string, from, to int) {
		t.Helper()
		o.exec(fmt.Sprintf(`INSERT INTO parted SELECT %s, '%s', '%s ' || n, now() FROM generate_series(%d, %d) AS n`,
			numberedSQL("n"), topic, payload, from, to))
	}

	const limit = 2 * idsForSeek // for two selected rows
	for _, between := range []int{limit - 2, limit - 1, limit} {
		o.exec(`TRUNCATE parted`)
		insert("selected", "first", 1, 1)
		insert("a", "between", 2, 1+between)
		insert("selected", "last", 100, 100)
		insert("a", "twin", 100, 100)
		o.wantSameIDs(fmt.Sprintf("behind %d other ids", between), "twin 100")
	}

	// The two selected rows with the id FetchRows end the first batch and begin the second.
	o.exec(`TRUNCATE parted`)
	insert("selected", "selected", 1, FetchRows+1)
	insert("selected", "again", FetchRows, FetchRows)
	insert("a", "twin", FetchRows-1, FetchRows+1)
	o.wantSameIDs("around the end of a batch", o.payloads(`topic = 'a'`)...)
}

// A column of type text can have any id, and a UUID in either case.
func TestSameIDIsFoundAcrossTypesOfColumns(t *testing.T) {
	t.Parallel()
	o := newOutboxes(t, `CREATE TABLE uuids `+columns+`; CREATE TABLE texts (LIKE uuids); ALTER TABLE texts ALTER id TYPE text`,
		"uuids", "texts")
	o.exec(fmt.Sprintf(`INSERT INTO uuids VALUES ('%[1]s', 'selected', 'a'), ('%[3]s', 'a', 'as a uuid');
		INSERT INTO texts VALUES ('%[2]s', 'a', 'in upper case'), ('%[3]s', 'selected', 'b'),
			('it''s 7', 'selected', 'c'), ('it''s 7', 'a', 'no uuid')`,
		numbered(0xab), strings.ToUpper(numbered(0xab)), numbered(0xcd)))
	o.wantSameIDs("two types", "as a uuid", "in upper case", "no uuid")
	o.serve("texts")
	o.read(Query{Filter: where("false")}, func(s *Set) {
		for id, want := range map[string]bool{numbered(0xab): true, "it's 7": true, "it's 8": false} {
			if found, err := s.HasRow(t.Context(), o.admin, "", stream.KeyOf(id)); found != want || err != nil {
				t.Errorf("the key of %q has a row: %t, %v", id, found, err)
			}
		}
	})
}

// The search is left out only if an index rules a second row out. Each of these indexes just fails to do so.
func TestAlmostUniqueIndexHidesNoSameID(t *testing.T) {
	t.Parallel()
	o := newOutboxes(t, `CREATE TABLE neighbour `+columns+`; CREATE UNIQUE INDEX ON neighbour (id)`)
	for _, c := range []struct {
		name, ddl, twinIn string
		tables            []string
	}{
		{name: "only another table has one"},
		{name: "not unique", ddl: `CREATE INDEX ON own (id)`},
		{name: "on another column", ddl: `CREATE UNIQUE INDEX ON own (payload)`},
		{name: "on two columns", ddl: `CREATE UNIQUE INDEX ON own (id, topic)`},
		{name: "partial", ddl: `CREATE UNIQUE INDEX ON own (id) WHERE topic = 'a'`},
		{name: "invalid", ddl: `CREATE UNIQUE INDEX half ON own (id);
			UPDATE pg_index SET indisvalid = false, indisready = false WHERE indexrelid = 'half'::regclass`},
		{name: "a child", ddl: `CREATE UNIQUE INDEX ON own (id); CREATE TABLE child () INHERITS (own)`, twinIn: "child"},
		{name: "a second table", ddl: `CREATE UNIQUE INDEX ON own (id)`, twinIn: "neighbour", tables: []string{"neighbour"}},
	} {
		o.exec(`DROP TABLE IF EXISTS own CASCADE; CREATE TABLE own ` + columns + `;` + c.ddl)
		o.serve(append([]string{"own"}, c.tables...)...)
		o.exec(fmt.Sprintf(`INSERT INTO own VALUES ('%[1]s', 'selected', 'a'); INSERT INTO %[2]s VALUES ('%[1]s', 'a', 'twin')`,
			numbered(1), cmp.Or(c.twinIn, "own")))
		o.wantSameIDs(c.name, "twin")
	}
}
