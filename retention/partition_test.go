package retention_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// All tables are empty, so no row protects them. Each one that stays fails one condition of a drop.
func TestTableThatFailsOneConditionIsNotDropped(t *testing.T) {
	t.Parallel()
	const withDue = ` (id uuid, topic text, payload jsonb, created_at timestamptz, due timestamptz)`
	s := newScene(t, `CREATE TABLE outbox`+columns+byTime+`;
		CREATE TABLE halved`+columns+byTime+`;
		CREATE TABLE with_default`+columns+byTime+`;
		CREATE TABLE zoneless (id uuid, topic text, payload jsonb, created_at timestamp)`+byTime+`;
		CREATE TABLE by_due`+withDue+` PARTITION BY RANGE (due);
		CREATE TABLE by_two`+withDue+` PARTITION BY RANGE (created_at, due);
		CREATE TABLE by_list`+columns+` PARTITION BY LIST (created_at);
		CREATE TABLE other`+columns+byTime+`;
		CREATE SCHEMA elsewhere`, "outbox", "halved", "with_default", "zoneless", "by_due", "by_two", "by_list")
	s.Exec(fmt.Sprintf(`ALTER DATABASE %q SET timezone = 'Asia/Tokyo'`, s.Conn.Config().Database))
	plain := func(name, text string) string { return `CREATE TABLE ` + name + columns + `;` + comment(name, text) }
	markOf := func(parent, name string) string { return mark + ": public." + parent + " " + name }
	cases := []struct {
		table, ddl string
		halfOf     string // the table from which it is half detached
		want       string
	}{
		{table: "ended", ddl: partitionOf("outbox", "ended", 2020), want: "gone"},
		{table: "beside_default", ddl: partitionOf("with_default", "beside_default", 2020), want: "gone"},
		{table: "leftover", ddl: plain("leftover", markOf("outbox", "leftover")), want: "gone"},
		{table: "outbox_p20200101", ddl: plain("outbox_p20200101", mark), want: "gone"},

		// The range is not over, or is no range of created_at.
		{table: "recent", want: "attached", ddl: `CREATE TABLE recent PARTITION OF outbox
			FOR VALUES FROM ('2021-01-01 +00') TO (` + young + `)`},
		{table: "recent_in_utc", want: "attached", ddl: `CREATE TABLE recent_in_utc PARTITION OF zoneless
			FOR VALUES FROM ('2021-01-01') TO ((` + young + `) AT TIME ZONE 'UTC')`},
		{table: "endless", want: "attached", ddl: `CREATE TABLE endless PARTITION OF halved
			FOR VALUES FROM ('2021-01-01 +00') TO (MAXVALUE)`},
		{table: "rest", want: "attached", ddl: `CREATE TABLE rest PARTITION OF with_default DEFAULT`},
		{table: "of_due", want: "attached", ddl: partitionOf("by_due", "of_due", 2020)},
		{table: "after_two", want: "detached, marked", ddl: plain("after_two", markOf("by_two", "after_two"))},
		{table: "after_list", want: "detached, marked", ddl: plain("after_list", markOf("by_list", "after_list"))},

		// It is no leaf directly under an outbox.
		{table: "of_other", want: "attached", ddl: partitionOf("other", "of_other", 2020)},
		{table: "branch", want: "attached", ddl: `CREATE TABLE branch PARTITION OF outbox
			FOR VALUES FROM ('2010-01-01 +00') TO ('2012-01-01 +00')` + byTime},
		{table: "twig", want: "attached", ddl: partitionOf("branch", "twig", 2010)},

		// No pass has left it.
		{table: "archive", want: "detached", ddl: `CREATE TABLE archive` + columns},
		{
			table: "by_operator", want: "half detached", ddl: partitionOf("halved", "by_operator", 2020),
			halfOf: "halved",
		},
		{table: "renamed", want: "detached, marked", ddl: plain("renamed", markOf("outbox", "former"))},
		{table: "shortened", want: "detached, marked", ddl: plain("shortened", markOf("outbox", "shortened_name"))},
		{
			table: "left_by_other", want: "detached, marked",
			ddl: plain("left_by_other", markOf("other", "left_by_other")),
		},
		{table: "marked_column", want: "detached", ddl: `CREATE TABLE marked_column` + columns + `;
			COMMENT ON COLUMN marked_column.id IS '` + markOf("outbox", "marked_column") + `'`},

		// The comment of an earlier release names no table.
		{table: "saved", want: "detached, marked", ddl: plain("saved", mark)},
		{table: "outbox_p20200101_copy", want: "detached, marked", ddl: plain("outbox_p20200101_copy", mark)},
		{table: "outbox_p2020", want: "detached, marked", ddl: plain("outbox_p2020", mark)},
		{table: "other_p20200101", want: "detached, marked", ddl: plain("other_p20200101", mark)},
		{table: "elsewhere.outbox_p20200102", want: "detached, marked", ddl: plain("elsewhere.outbox_p20200102", mark)},
		{table: "outbox_p20200103", want: "detached, marked", ddl: plain("outbox_p20200103", "kept for the auditors")},

		// The operator has put a leftover to use again.
		{table: "reattached", want: "attached, marked", ddl: plain("reattached", markOf("outbox", "reattached")) +
			`ALTER TABLE outbox ATTACH PARTITION reattached FOR VALUES FROM (now()) TO (MAXVALUE)`},
		{table: "moved", want: "attached, marked", ddl: partitionOf("other", "moved", 2019) +
			comment("moved", markOf("outbox", "moved"))},
		{
			table: "half_of_other", want: "half detached, marked", halfOf: "other",
			ddl: partitionOf("other", "half_of_other", 2018) + comment("half_of_other", mark),
		},
	}
	for _, c := range cases {
		s.Exec(c.ddl)
	}
	for _, c := range cases {
		if c.halfOf != "" {
			s.halfDetach(c.halfOf, c.table)
		}
	}

	const catalog = `SELECT string_agg(concat(oid, relispartition, obj_description(oid, 'pg_class')), ',' ORDER BY oid) FROM pg_class`
	before := s.text(catalog)
	s.config.DryRun = true
	if result := s.prune(); len(result.Partitions) != 4 || s.text(catalog) != before {
		t.Errorf("a dry run has listed %v, want 4 partitions, or has changed a table", result.Partitions)
	}
	s.config.DryRun = false
	s.prune()
	for _, c := range cases {
		s.expectPartition(c.table, c.want)
	}
}

// The column that is named created_at is not the one that tells the age of these events.
func TestPartitionByAnotherTimeIsNotDropped(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := newScene(t, `CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz, sent timestamptz)`+
		byTime+`;`+partitionOf("outbox", "y2020", 2020), "outbox")
	var err error
	s.config.Slot.Layout, err = s.config.Slot.Layout.WithColumn("created_at=sent")
	s.must(err)
	s.prune()
	s.expectPartition("y2020", "attached")
}

// Each partition has a delivered row. One that stays has an undelivered row too, or its row's id has one (I10).
func TestPartitionGoesOnlyWithAllItsRows(t *testing.T) {
	t.Parallel()
	eachWayToRead(t, func(t *testing.T, index func(string) string) {
		names := []string{"done", "needed", "namesake", "left_done", "left_needed", "half_needed"}
		ddl := `CREATE TABLE outbox` + columns + byTime + `;` + index("outbox") +
			`CREATE TABLE recent PARTITION OF outbox FOR VALUES FROM ('2020-01-01 +00') TO (now());`
		events := insert("recent", 10, old)
		for i, name := range names {
			ddl += partitionOf("outbox", name, 2010+i)
			events += insert(name, i+1, fmt.Sprintf("'%d-06-01'", 2010+i))
		}
		s := newScene(t, ddl, "outbox")
		s.deliver(events)
		s.Exec(insert("needed", 7, "'2011-07-01'") + insert("half_needed", 8, "'2015-07-01'"))
		s.Exec(`INSERT INTO left_needed VALUES ($1, 'a', '9', '2014-07-01')`, eventID(3))
		for _, name := range names[3:] {
			s.Exec(comment(name, mark+": public.outbox "+name))
		}
		s.Exec(`ALTER TABLE outbox DETACH PARTITION left_done; ALTER TABLE outbox DETACH PARTITION left_needed`)
		s.halfDetach("outbox", "half_needed")

		s.config.DryRun = true
		s.prune()
		s.expectPartition("half_needed", "half detached, marked")
		s.config.DryRun = false
		s.prune()
		s.expectPartition("done", "gone")
		s.expectPartition("left_done", "gone")
		s.expectPartition("left_needed", "detached, marked")
		s.expectPartition("half_needed", "attached")
		s.expectRows("left_needed", 5, 9)
		s.expectRows("outbox", 2, 3, 6, 7, 8, 10)
	})
}

// oldPartition has the partition y2020 with the delivered row 1.
func oldPartition(t *testing.T, moreDDL string) *scene {
	t.Helper()
	s := newScene(t, `CREATE TABLE outbox`+columns+byTime+`;`+partitionOf("outbox", "y2020", 2020)+moreDDL, "outbox")
	s.deliver(insert("outbox", 1, old))
	return s
}

const (
	defaultPartition = `CREATE TABLE rest PARTITION OF outbox DEFAULT`
	leave2020        = `COMMENT ON TABLE y2020 IS '` + mark + `: public.outbox y2020';
		ALTER TABLE outbox DETACH PARTITION y2020`
)

// A writer's transaction is open during the comparison and the first check, and commits while the pass waits for it.
func TestRowThatCommitsDuringTheDropStays(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ddl, leave, writer string
		rows               []int
		want               string
	}{
		"beside a default partition": {
			ddl: defaultPartition, writer: insert("outbox", 2, old), rows: []int{1, 2}, want: "attached",
		},
		"during the detach": {writer: insert("outbox", 2, old), rows: []int{1, 2}, want: "attached"},
		"past the parent":   {writer: insert("y2020", 2, old), rows: []int{1, 2}, want: "attached"},
		"in a leftover": {
			leave: leave2020, writer: insert("y2020", 2, old), rows: []int{1, 2}, want: "detached, marked",
		},
		"in place of another": {
			ddl: defaultPartition, writer: `DELETE FROM outbox;` + insert("outbox", 2, old), rows: []int{2},
			want: "attached",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.LongExcept(t, "beside a default partition", "in place of another")
			s := oldPartition(t, c.ddl)
			s.Exec(c.leave)
			s.pruneBeside(c.writer)
			s.expectRows("y2020", c.rows...)
			s.expectPartition("y2020", c.want)
		})
	}
}

// The operator takes the partition as an archive after the pass has checked its rows.
func TestPartitionThatIsArchivedDuringTheDropStays(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := oldPartition(t, "")
	s.before("COMMENT ON TABLE", func() { s.Exec(`ALTER TABLE outbox DETACH PARTITION y2020`) })
	if _, err := s.pass(); err == nil {
		t.Error("the pass has not reported that its detach failed")
	}
	s.prune()
	s.expectPartition("y2020", "detached")
}

// A query of the outbox sees the undelivered row, and a query of the partition does not.
func TestPartitionThatHidesItsRowsStays(t *testing.T) {
	t.Parallel()
	for name, hide := range map[string]string{
		"row security": `ALTER TABLE y2020 ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY`,
		"no privilege": `DO $$ BEGIN EXECUTE format('REVOKE SELECT ON y2020 FROM %s',
			(SELECT relowner::regrole FROM pg_class WHERE relname = 'y2020')); END $$`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sandbox.Long(t)
			s := oldPartition(t, "")
			s.Exec(`DELETE FROM outbox;` + insert("outbox", 2, old))
			s.asOwner("outbox", "y2020")
			s.Exec(hide)
			if result, err := s.pass(); len(result.Busy) == 0 && result.Failed.Name != "outbox" {
				t.Errorf("the pass has not come to the partition: %+v, %v", result, err)
			}
			s.expectRows("outbox", 2)
			s.expectPartition("y2020", "attached")
		})
	}
}

// refuse makes the database refuse the DDL statements that match a pattern of LIKE, until the event trigger is dropped.
func (s *scene) refuse(pattern string) {
	s.t.Helper()
	s.Exec(`CREATE OR REPLACE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
			IF current_query() LIKE '` + pattern + `' THEN RAISE 'refused'; END IF;
		END $$;
		CREATE EVENT TRIGGER refusal ON ddl_command_start EXECUTE FUNCTION refuse()`)
}

// Whichever step fails, the partition is in the outbox or has the comment by which the next pass finds it.
func TestRefusedStepOfADropIsRepeated(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := oldPartition(t, "")
	for _, step := range []struct{ statement, want string }{
		{"COMMENT ON TABLE%", "attached"},
		{"ALTER TABLE%DETACH%", "attached"},
		{"DROP TABLE%", "detached, marked"},
	} {
		s.refuse(step.statement)
		if result, err := s.pass(); err == nil || len(result.Partitions) > 0 {
			t.Errorf("%s was refused, and the pass reports %v and %v", step.statement, result.Partitions, err)
		}
		s.expectPartition("y2020", step.want)
		s.Exec(`DROP EVENT TRIGGER refusal`)
	}
	s.prune()
	s.expectPartition("y2020", "gone")
}

// A row arrives at the last moment, and the partition cannot be attached again. Its comment keeps its receipts (I11).
func TestPartitionThatCannotReturnStaysMarked(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := oldPartition(t, "")
	s.refuse("%ATTACH PARTITION%")
	s.before("COMMENT ON TABLE", func() { s.Exec(insert("outbox", 2, old)) })
	if _, err := s.pass(); err == nil {
		t.Error("the pass has not reported the refusal")
	}
	s.expectPartition("y2020", "detached, marked")
	s.expectRows("y2020", 1, 2)
}

// A reader outlasts the pass. No later pass would touch a half detached partition without the comment.
func TestInterruptedDetachStaysMarked(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := oldPartition(t, "")
	reader := s.begin(`SELECT FROM outbox`)
	if _, err := s.pass(); err == nil {
		t.Error("the pass has not reported the lock")
	}
	s.expectPartition("y2020", "half detached, marked")
	s.must(reader.Rollback(t.Context()))
	s.config.Wait = time.Minute
	s.prune()
	s.expectPartition("y2020", "gone")
}

func TestDropTakesNoOtherObjectWithIt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	s := oldPartition(t, defaultPartition+`; CREATE VIEW report AS TABLE y2020`)
	if _, err := s.pass(); err == nil {
		t.Error("the pass has not reported the view")
	}
	s.expectRows("report", 1)
}
