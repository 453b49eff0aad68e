package slot

import (
	"fmt"
	"testing"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// catalogRowsOfAnInspection counts the rows and index entries that it reads in all system catalogs.
func (b *slotDatabase) catalogRowsOfAnInspection() int {
	b.Helper()
	// The count must not read a catalog itself. All of them have OIDs below 10000.
	const count = `SELECT sum(pg_stat_get_xact_tuples_returned(i)) FROM generate_series(1, 9999) i`
	b.exec(`BEGIN`) // between transactions, the session reports its counts and resets them
	defer b.exec(`COMMIT`)
	b.inspect() // fills the session's caches
	before := b.count(count)
	b.inspect()
	return b.count(count) - before
}

func TestOtherTablesAddNothingToAnInspection(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	// The server is its own, because DDL in any database can empty the session's caches.
	b := slotDatabaseAt(t, sandbox.DatabaseOn(t, server(t, map[string]string{"autovacuum": "off"})))
	b.table()
	b.exec(`CREATE TABLE daily (LIKE outbox) PARTITION BY RANGE (created_at)`, `CREATE TABLE rest PARTITION OF daily DEFAULT`)
	b.cfg.Tables = append(b.cfg.Tables, outbox.Table{Schema: "public", Name: "daily"})
	b.create()
	rowsAfterAdding := func(first, last int) int {
		b.exec(fmt.Sprintf(`DO $$ BEGIN FOR i IN %d..%d LOOP
			EXECUTE format('CREATE TABLE other_%%s (id int PRIMARY KEY)', i); COMMIT; END LOOP; END $$`, first, last),
			`ANALYZE pg_class, pg_index, pg_attribute, pg_depend, pg_type, pg_namespace`)
		return b.catalogRowsOfAnInspection()
	}
	few := rowsAfterAdding(1, 200)
	many := rowsAfterAdding(201, 2000)
	t.Logf("%d rows beside 200 tables, and %d beside 2000", few, many)
	if few == 0 || many > few+100 || many >= 2000 {
		t.Error("an inspection reads the rows of other tables")
	}
}

// The names stand in the statement's text, which must neither run them nor take them for its own placeholders.
func TestPreparedInspectionSeesChanges(t *testing.T) {
	t.Parallel()
	b := slotDatabaseAt(t, sandbox.Database(t))
	odd := outbox.Table{Schema: "public", Name: `it's $1, \ {"}`}
	b.cfg.Tables = []outbox.Table{odd}
	const prepared = `FROM pg_prepared_statements WHERE statement LIKE '%pg_publication' || '_tables%'`
	b.inspect()
	if n := b.count(`SELECT count(*) ` + prepared); n != 0 {
		t.Errorf("a command's inspection has left %d statements", n)
	}

	pgtext.MarkLongLived(b.conn.PgConn())
	b.wantFindings("!slot_missing", "!publication_missing", "!table_missing")
	b.exec(`CREATE TABLE ` + odd.SQL() + ` (id uuid PRIMARY KEY, topic text NOT NULL, payload jsonb NOT NULL)`)
	b.create()
	b.wantFindings()
	b.exec(`ALTER PUBLICATION ` + b.cfg.Publication + ` DROP TABLE ` + odd.SQL())
	b.wantFindings("!table_not_published")
	if n := b.count(`SELECT count(*) ` + prepared + ` AND custom_plans = 0 AND generic_plans >= 3`); n != 1 {
		t.Errorf("%d statements have reused their plan, want 1", n)
	}
}
