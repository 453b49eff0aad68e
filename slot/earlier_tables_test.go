package slot

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// onFirstServed returns options with which Create calls do just before it counts the earlier rows.
func onFirstServed(do func() error) CreateOptions {
	return CreateOptions{OnFirstServed: func(context.Context, *pgx.Conn, []outbox.Table) error { return do() }}
}

// A settled begin lets retention delete rows that the slot has not sent. So it needs a count that has found no earlier
// row in any table, both for a new slot and for tables that join one.
func TestBeginIsSettledOnlyWithoutEarlierRows(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.exec(`CREATE TABLE middle (LIKE outbox INCLUDING DEFAULTS)`, `CREATE TABLE last (LIKE outbox INCLUDING DEFAULTS)`)
	all := b.withTables("outbox", "middle", "last")
	const unknown = -1
	for _, c := range []struct {
		name    string
		rowIn   string
		count   error
		earlier int64
	}{
		{name: "no row"},
		{name: "a row in the middle table", rowIn: "middle", earlier: 1},
		{name: "a row in the last table", rowIn: "last", earlier: 1},
		{name: "the count fails", count: errors.New("no answer"), earlier: unknown},
	} {
		b.exec(`TRUNCATE middle, last`)
		if c.rowIn != "" {
			b.withTables(c.rowIn).insert(1)
		}
		for _, joins := range []bool{false, true} {
			if joins {
				b.create()
			}
			before := b.inspect().At
			created, err := Create(b.ctx(), b.cc, all.cfg, onFirstServed(func() error { return c.count }))
			b.must(err)
			earlier := int64(unknown)
			if created.EarlierRows != nil {
				earlier = *created.EarlierRows
			}
			begin := b.begin()
			if earlier != c.earlier || begin.Settled != (c.earlier == 0) || begin.At.Before(before) {
				t.Errorf("%s, joins = %t: %d earlier rows, and the begin is %+v", c.name, joins, earlier, begin)
			}
			if created.ResendSQL != "" {
				t.Errorf("%s: one statement would resend the rows of several tables", c.name)
			}
			b.wantThrough(nil)
			later := b.withTables("last").insert(1)
			b.wantThrough(later)
			b.exec(`DELETE FROM last WHERE id = '` + later[0] + `'`)
			b.must(Drop(b.ctx(), b.conn, all.cfg, DropOptions{Publication: true, Force: true}))
		}
	}
}

// A policy would make a table with earlier rows look empty, so both counts must fail instead.
func TestCountsFailBehindRowSecurity(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	b.insert(1)
	b.exec(`ALTER TABLE outbox ENABLE ROW LEVEL SECURITY`, `GRANT SELECT ON outbox TO PUBLIC`)
	c := creation{conn: b.stranger().conn, cfg: b.cfg, state: b.inspect(), opts: CreateOptions{Timeout: testLimit}}
	exporter, err := connect(t, b.cc).Begin(b.ctx())
	b.must(err)
	var snapshot string
	b.must(exporter.QueryRow(b.ctx(), `SELECT pg_export_snapshot()`).Scan(&snapshot))
	_, _, errNew := c.countIn(b.ctx(), snapshot)
	_, errJoined := c.countJoined(b.ctx(), b.cfg.Tables)
	if sqlState(errNew) != codeInsufficientPrivilege || sqlState(errJoined) != codeInsufficientPrivilege {
		t.Errorf("the count for a new slot returned %v, and that for a joining table %v", errNew, errJoined)
	}
}

// A leader can take the new slot while Create still counts. Its events are no earlier rows, and its gap stays open.
func TestCreateKeepsWhatHappensDuringItsCount(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	var later []string
	created, err := Create(b.ctx(), b.cc, b.cfg, onFirstServed(func() error {
		later = b.insert(1)
		return b.inspect().Record(b.ctx(), b.conn, b.cfg, "why")
	}))
	if err != nil || created.EarlierRows == nil || *created.EarlierRows != 0 {
		t.Errorf("created = %+v, %v", created, err)
	}
	b.wantGap("why")
	b.wantThrough(later)
}

// An empty table does not show that nothing is missing between two slots: the application may delete its rows.
func TestSuccessorOfASlotHasAGapWithoutRows(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	dropSlot := `SELECT pg_drop_replication_slot('` + b.cfg.Slot + `')`
	for _, loss := range [][]string{{dropSlot}, {dropSlot, `DROP PUBLICATION ` + b.cfg.Publication}} {
		b.exec(loss...)
		b.create()
		if begin := b.begin(); !begin.open() {
			t.Errorf("after %q the slot begins without a gap: %+v", loss, begin)
		}
		b.repaired(b.inspect())
	}
}

// A row that was inserted before its table was published never comes through the slot, even if it commits later.
func TestJoinCountsTheRowOfARunningTransaction(t *testing.T) { // not parallel: see openTransaction
	b := newSlotDatabase(t)
	b.exec(`CREATE TABLE first (LIKE outbox)`)
	b.withTables("first").create()
	end := b.openTransaction()
	ended := false
	both := b.withTables("first", "outbox")
	created, err := Create(b.ctx(), b.cc, both.cfg, CreateOptions{OnWait: func([]Transaction) {
		if !ended {
			end()
		}
		ended = true
	}})
	if err != nil || created.EarlierRows == nil || *created.EarlierRows != 1 || b.begin().Settled {
		t.Errorf("created = %+v, %v, and the begin is %+v", created, err, b.begin())
	}
}

// A leader skips the rows of a table that the record lacks. So a table is published only once the record has it.
func TestJoiningTableIsRecordedBeforeItIsPublished(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	b.exec(`CREATE TABLE second (LIKE outbox)`)
	both := b.withTables("outbox", "second")
	b.failWrites()
	const cancelled = "57014"
	if _, err := Create(b.ctx(), b.cc, both.cfg, CreateOptions{}); sqlState(err) != cancelled {
		t.Errorf("after the failed write, Create returns %v", err)
	}
	if n := b.count(`SELECT count(*) FROM pg_publication_tables WHERE tablename = 'second'`); n != 0 {
		t.Error("the table is published, and the record lacks it")
	}
}

// A leader may be skipping the rows of a table that was published before it joins. The owner makes it decide again,
// which hides no earlier change of the publication from another slot. Any other role records a gap.
func TestJoinBesideALeaderThatSkipsTheTable(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	alter := `ALTER PUBLICATION ` + b.cfg.Publication
	sharing := *b
	sharing.cfg.Slot += "_b"
	sharing.create()
	sharing.repaired(sharing.inspect())
	b.exec(alter+` SET (publish = '')`, alter+` SET (publish = 'insert')`)
	b.repaired(b.inspect())
	b.hold()
	written := func() int { return b.count(`SELECT xmin::text::bigint FROM pg_publication`) }

	b.exec(`CREATE TABLE second (LIKE outbox)`, alter+` ADD TABLE second`)
	before := written()
	both := b.withTables("outbox", "second")
	both.create()
	if written() == before {
		t.Error("nothing has made pgoutput describe the table to the leader again")
	}
	if _, broken := both.inspect().Continuity(both.cfg); broken != "" {
		t.Errorf("the join has broken the slot's continuity: %s", broken)
	}
	if _, broken := sharing.inspect().Continuity(sharing.cfg); broken != "the publication was altered" {
		t.Errorf("the other slot's continuity is broken by %q", broken)
	}

	b.exec(`CREATE TABLE third (LIKE outbox)`, alter+` ADD TABLE third`)
	grantee := b.grantee().withTables("outbox", "second", "third")
	b.exec(`ALTER ROLE `+grantee.cc.RuntimeParams["role"]+` REPLICATION`, `GRANT SELECT ON outbox, second, third TO PUBLIC`)
	grantee.create()
	grantee.wantGap("a table joined while the leader was skipping its rows")
}

// The statement resends each earlier row once and oldest first, also beyond its first batch. The rows of the other
// partition lie at the same places, and one of them has come through the slot already.
func TestResendSQLMovesEachEarlierRowOnce(t *testing.T) {
	t.Parallel()
	b := slotDatabaseAt(t, sandbox.Database(t))
	const earlier = resendBatch + 1
	b.exec(`CREATE TABLE outbox (id text, topic text, payload text, created_at timestamptz) PARTITION BY LIST (topic)`,
		`CREATE TABLE earlier PARTITION OF outbox FOR VALUES IN ('a')`, `CREATE TABLE later PARTITION OF outbox DEFAULT`)
	b.exec(fmt.Sprintf(`INSERT INTO outbox SELECT n, 'a', '', to_timestamp(n) FROM generate_series(%d, 1, -1) AS n`, earlier))
	resend := b.create().ResendSQL
	b.exec(`INSERT INTO outbox SELECT 'later', 'b', '', to_timestamp(0)`)
	for _, want := range []int64{resendBatch, 1, 0} {
		tag, err := b.conn.Exec(b.ctx(), resend)
		if err != nil || tag.RowsAffected() != want {
			t.Fatalf("%d rows are moved, want %d: %v", tag.RowsAffected(), want, err)
		}
	}
	want := []string{"later"}
	for n := 1; n <= earlier; n++ {
		want = append(want, strconv.Itoa(n))
	}
	if got := b.through(); !slices.Equal(got, want) {
		t.Errorf("the slot delivers %d events, want %d in the order of their age", len(got), len(want))
	}
}
