package slot

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// hostileIDs are ids that anybody may insert.
var hostileIDs = []string{
	`it's "quoted"`, `$relay$; DROP TABLE outbox; $relay$`, `relay: {"tables":{},"slots":{}}`, `,"parked":["x"]}`, `\'; SELECT 1; --`,
	"two\nlines", "\x1b[31mred\t", "*/", "Straße <&>", "a%sb%L",
}

func (b *slotDatabase) wantParked(want ...string) {
	b.Helper()
	got, err := Parked(b.ctx(), b.conn, b.cfg)
	if err != nil || !slices.Equal(got, want) {
		b.Errorf("parked are %q, %v, want %q; comment %s", got, err, want, b.inspect().Publication.Comment)
	}
}

// The notes on parked events and on slots do not lose each other.
func TestParkAndOtherNotes(t *testing.T) {
	t.Parallel()
	b := slotDatabaseAt(t, sandbox.Database(t))
	b.cfg.Publication = `Pub's "x" \`
	b.table()
	b.create()
	b.exec(`COMMENT ON PUBLICATION "Pub's ""x"" \" IS ` + quote.SQL(`relay: {oh} `+b.inspect().Publication.Comment))
	before := b.inspect()
	park := func(ids ...string) {
		t.Helper()
		if err := Park(b.ctx(), b.conn, b.cfg, ids); err != nil {
			t.Fatal(err)
		}
	}
	park("a")
	park(hostileIDs...)
	park("a", "b")
	all := slices.Concat([]string{"a"}, hostileIDs, []string{"b"})
	b.wantParked(all...)

	begin, _ := before.Begin(b.cfg)
	begin.Settled, begin.Gap = true, true
	b.exec(b.inspect().MarkSQL(b.cfg, begin))
	b.wantParked(all...)
	after := b.inspect()
	if now, marked := after.Begin(b.cfg); !marked || !now.Gap || !after.Served(b.cfg) {
		t.Errorf("begin %+v, %v", now, marked)
	}
	if !strings.HasPrefix(after.Publication.Comment, "relay: {oh} relay: {") {
		t.Errorf("comment %s", after.Publication.Comment)
	}
	if err := Unpark(b.ctx(), b.conn, b.cfg, slices.Concat(hostileIDs, []string{"c"})); err != nil {
		t.Fatal(err)
	}
	b.wantParked("a", "b")
	if err := Unpark(b.ctx(), b.conn, b.cfg, []string{"a", "b"}); err != nil {
		t.Fatal(err)
	}
	b.wantParked()
	head, _, _ := strings.Cut(after.Publication.Comment, `,"parked":`)
	if now := b.inspect().Publication.Comment; now != head+"}" {
		t.Errorf("comment %s, want %s}", now, head)
	}
}

// Without a mark the ids are kept, too, and a mark that follows keeps them.
func TestParkWithoutMark(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.create()
	b.exec(`COMMENT ON PUBLICATION ` + b.cfg.Publication + ` IS 'ours'`)
	for _, id := range []string{"a", "b"} {
		if err := Park(b.ctx(), b.conn, b.cfg, []string{id}); err != nil {
			t.Fatal(err)
		}
	}
	b.wantFindings("slot_unmarked", "events_parked")
	b.create()
	b.wantFindings("events_parked")
	b.wantParked("a", "b")
}

func TestReasonOfAReusedIDLastsAsLongAsItIsParked(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseWithRecord(t)
	wantReused := func(err error, want ...string) {
		t.Helper()
		m, readErr := ReadMark(b.ctx(), b.conn, b.cfg)
		if err = errors.Join(err, readErr); err != nil || !slices.Equal(m.Reused, want) {
			t.Fatalf("reused ids %q, want %q; error %v", m.Reused, want, err)
		}
	}
	wantReused(Park(b.ctx(), b.conn, b.cfg, []string{"a", "b"}))
	wantReused(ParkReused(b.ctx(), b.conn, b.cfg, []string{"b", "c"}), "b", "c")
	wantReused(Park(b.ctx(), b.conn, b.cfg, []string{"c"}), "b", "c")
	b.wantParked("a", "b", "c")
	if comment := b.inspect().Publication.Comment; !strings.HasSuffix(comment, `"parked":["a","b","c"]}`) {
		t.Errorf("earlier releases append to a final list of parked ids, and the comment is %s", comment)
	}
	_, err := b.conn.Exec(b.ctx(), `COMMENT ON PUBLICATION `+b.cfg.Publication+` IS NULL`)
	wantReused(err, "b", "c")
	wantReused(Unpark(b.ctx(), b.conn, b.cfg, []string{"b"}), "c")
}

// A role without privileges gets a statement for the owner, and the GRANT that lets it park.
func TestParkByAnotherRole(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseWithRecord(t)
	other := b.stranger()
	refused, is := errors.AsType[*ParkError](Park(b.ctx(), other.conn, b.cfg, hostileIDs))
	if !is {
		t.Fatal("another role may park")
	}
	b.exec(refused.SQL, other.inspect().JudgePark(b.cfg, false)[0].Fix)
	b.must(Park(b.ctx(), other.conn, b.cfg, []string{"c"}))
	b.wantParked(slices.Concat(hostileIDs, []string{"c"})...)
}

// So many events are not a few bad ones.
func TestParkIsBounded(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.create()
	ids := make([]string, maxParked+1)
	for i := range ids {
		ids[i] = fmt.Sprintf("%036d", i)
	}
	for _, many := range [][]string{ids, {strings.Repeat("x", maxParkedBytes)}} {
		if err := Park(b.ctx(), b.conn, b.cfg, many); !errors.As(err, new(*ParkError)) || !strings.Contains(err.Error(), "would be parked") {
			t.Errorf("error %v", err)
		}
	}
	if err := Park(b.ctx(), b.conn, b.cfg, ids[1:]); err != nil {
		t.Fatal(err)
	}
	b.wantParked(ids[1:]...)
	b.must(Unpark(b.ctx(), b.conn, b.cfg, ids[1:2]))
	b.must(Park(b.ctx(), b.conn, b.cfg, ids[:1]))
}

// The statement that mends a row moves nothing but this row, whatever its id is.
func TestMendSQL(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseAt(t, sandbox.Database(t))
	b.cfg.Tables[0] = outbox.Table{Schema: "public", Name: `Out"box' \`}
	b.exec(`CREATE TABLE ` + b.cfg.Tables[0].SQL() + ` (id text, topic text, payload text, "order" int GENERATED ALWAYS AS IDENTITY,
		twice text GENERATED ALWAYS AS (id || id) STORED)`)
	b.exec(`INSERT INTO ` + b.cfg.Tables[0].SQL() + ` SELECT 'good', 'a', ''`)
	for _, id := range hostileIDs {
		if _, err := b.conn.Exec(b.ctx(), `INSERT INTO `+b.cfg.Tables[0].SQL()+` SELECT $1, 'a b', $1`, id); err != nil {
			t.Fatal(err)
		}
	}
	b.create()
	for _, id := range hostileIDs {
		cfg, state := b.inspect().Of(b.cfg, b.cfg.Tables[0])
		line := cfg.MendSQL(state.Table, id)
		if strings.ContainsAny(line, "\n\t\x1b") {
			t.Errorf("a terminal would obey %q", line)
		}
		tag, err := b.conn.Exec(b.ctx(), strings.Replace(line, "*/ id, topic", "*/ id, 'right'", 1), pgx.QueryExecModeSimpleProtocol)
		if err != nil || tag.RowsAffected() != 1 {
			t.Errorf("%d rows, %v: %s", tag.RowsAffected(), err, line)
		}
	}
	if n := b.count(`SELECT count(*) FROM ` + b.cfg.Tables[0].SQL() + ` WHERE topic = 'right' AND payload = id OR id = 'good' AND topic = 'a'`); n != 1+len(hostileIDs) {
		t.Errorf("%d rows are right", n)
	}
	if got := b.through(); !slices.Equal(got, hostileIDs) {
		t.Errorf("through the slot: %q", got)
	}
}
