package slot

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// The comment keeps what others have written, and what it says of other slots; the names may be as odd as PostgreSQL
// allows.
func TestMarkKeepsWhatTheCommentSays(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseAt(t, sandbox.Database(t))
	b.cfg.Publication = `Pub's "x" \`
	b.cfg.Tables[0] = outbox.Table{Schema: "public", Name: `Out"box' \`}
	b.table()
	first := b.create()
	theirs := b.inspect().Publication.Comment
	b.exec(`COMMENT ON PUBLICATION "Pub's ""x"" \" IS ` + quote.SQL(`Ask Ann's team \o/ `+theirs))
	second := b.cfg
	second.Slot += "2"
	if _, err := Create(b.ctx(), b.cc, second, CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	state := b.inspect()
	if !strings.HasPrefix(state.Publication.Comment, `Ask Ann's team \o/ relay: {`) {
		t.Errorf("comment %s", state.Publication.Comment)
	}
	for _, cfg := range []Config{b.cfg, second} {
		if begin, marked := state.Begin(cfg); !marked || begin.LSN < JSONLSN(first.StartLSN) {
			t.Errorf("%s begins at %+v, %v", cfg.Slot, begin, marked)
		}
	}
	if !state.Served(b.cfg) {
		t.Error("nothing says since when the table is served")
	}
}

// After an upgrade and the way back, the next upgrade finds what the later version had noted.
func TestMarkKeepsWhatALaterVersionNoted(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.insert(1) // a row from before the slot
	b.create()
	later := []string{`{"later":[1],`, `{"newer":{"a":"b"},`}
	comment := strings.Replace(b.inspect().Publication.Comment, "{", later[0], 1)
	comment = strings.Replace(comment, `{"lsn"`, later[1]+`"lsn"`, 1)
	b.exec(`COMMENT ON PUBLICATION ` + b.cfg.Publication + ` IS ` + quote.SQL(comment))
	second := b.cfg
	second.Slot += "2"
	for _, change := range []func() error{
		func() error { return Park(b.ctx(), b.conn, b.cfg, []string{"x", "y"}) },
		func() error { return Unpark(b.ctx(), b.conn, b.cfg, []string{"x"}) },
		func() error { b.exec(b.inspect().SettledSQL(b.cfg)); return nil },
		func() error { _, err := Create(b.ctx(), b.cc, second, CreateOptions{}); return err },
	} {
		before := b.inspect().Publication.Comment
		if err := change(); err != nil {
			t.Fatal(err)
		}
		after := b.inspect().Publication.Comment
		if after == before || !strings.Contains(after, later[0]) || !strings.Contains(after, later[1]) {
			t.Errorf("%s\nbecomes\n%s", before, after)
		}
	}
	b.wantParked("y")
}

// After the second slot of a table relay warns that events may be missing, until somebody has looked.
func TestSecondSlotOfATableHasAGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.create()
	if err := Drop(b.ctx(), b.conn, b.cfg, DropOptions{}); err != nil {
		t.Fatal(err)
	}
	b.insert(1)
	b.create()
	b.wantFindings("slot_gap")
	b.exec(b.inspect().SettledSQL(b.cfg))
	b.wantFindings()
}

// If somebody else made slot and publication, the next slot create writes the record.
func TestCreateMarksWhatOthersMade(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.exec(`CREATE PUBLICATION `+b.cfg.Publication+` FOR TABLE outbox WITH (publish = 'insert')`,
		`SELECT pg_create_logical_replication_slot('`+b.cfg.Slot+`', 'pgoutput')`)
	unmarked := func() bool { return slices.Contains(b.findings(), "slot_unmarked") } // a neighbour's transaction can raise others
	if !unmarked() {
		t.Error("nothing says that the mark is missing")
	}
	before := b.inspect().At
	if created := b.create(); !created.Existed || created.MarkSQL != "" {
		t.Errorf("created %+v", created)
	}
	if begin, _ := b.inspect().Begin(b.cfg); begin.Settled || begin.At.Before(before) {
		t.Errorf("the slot begins at %+v", begin)
	}
	if unmarked() {
		t.Error("the mark is still missing")
	}
}

// Transaction ids have 32 bits, and a publication can be older than that.
func TestOlderAfterBillionsOfTransactions(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	const billion = 1_000_000_000
	for name, c := range map[string]struct {
		ago   int64 // this many transactions before now
		older bool  // than one 1000 transactions ago
	}{
		"now": {0, false}, "at the line": {1000, false}, "before the line": {1001, true}, "two billion": {2 * billion, true},
		"three billion": {3 * billion, true}, "four billion": {4 * billion, true},
	} {
		var older bool
		err := b.conn.QueryRow(b.ctx(), `WITH n AS (SELECT pg_current_xact_id()::text::bigint AS now),
				x AS (SELECT ((now - $1 + 8589934592) & 4294967295)::text::xid AS this,
					((now - 1000 + 4294967296) & 4294967295)::text::xid AS line FROM n)
			SELECT `+Older("this", "line")+` FROM x`, c.ago).Scan(&older)
		if err != nil || older != c.older {
			t.Errorf("%s: older = %v, %v", name, older, err)
		}
	}
}

// A slot that others drop and make again under its name looks like the old one. What it has sent tells, if the server
// has not crashed.
func TestReplacedSlot(t *testing.T) {
	t.Parallel()
	b := newSlotDatabase(t)
	first := b.create()
	sent := func() (State, outbox.Origin, outbox.Position, time.Time) {
		state := b.inspect()
		return state, outbox.Origin{Slot: b.cfg.Slot, System: state.SystemID}, outbox.Position{CommitLSN: first.StartLSN + 1}, state.At
	}
	b.insert(1)
	b.exec(`SELECT count(*) FROM pg_logical_slot_get_binary_changes('` + b.cfg.Slot + `', NULL, NULL,
		'proto_version', '1', 'publication_names', '` + b.cfg.Publication + `')`)
	sandbox.WaitFor(t, testLimit, "the statistics", func() (bool, error) { return b.inspect().Slot.UnusedSince == nil, nil })
	state, origin, position, at := sent()
	if state.Replaced(b.cfg, origin, position, at) {
		t.Error("the slot has sent the event itself")
	}
	b.exec(`SELECT pg_drop_replication_slot('`+b.cfg.Slot+`')`,
		`SELECT pg_create_logical_replication_slot('`+b.cfg.Slot+`', 'pgoutput')`)
	sandbox.WaitFor(t, testLimit, "the statistics", func() (bool, error) { return b.inspect().Slot.UnusedSince != nil, nil })
	if state, origin, position, at = sent(); !state.Replaced(b.cfg, origin, position, at) {
		t.Errorf("the slot is another one: %+v", state.Slot)
	}
	unfinished, behind := state, state
	slots := [2]Slot{*state.Slot, *state.Slot}
	unfinished.Slot, behind.Slot = &slots[0], &slots[1]
	unfinished.Slot.ConfirmedFlushLSN, behind.Slot.ConfirmedFlushLSN = nil, &first.StartLSN
	for name, replaced := range map[string]bool{
		"while the slot is made":              unfinished.Replaced(b.cfg, origin, position, at),
		"of a transaction that is still sent": behind.Replaced(b.cfg, origin, position, at),
		"before the slot began":               state.Replaced(b.cfg, origin, outbox.Position{CommitLSN: first.StartLSN - 1}, at),
		"of another cluster":                  state.Replaced(b.cfg, outbox.Origin{Slot: b.cfg.Slot, System: "1"}, position, at),
		"before a crash":                      state.Replaced(b.cfg, origin, position, state.Slot.UnusedSince.Add(-1)),
	} {
		if replaced {
			t.Errorf("an event %s proves nothing", name)
		}
	}
	b.exec(state.RenewSQL(b.cfg))
	if state = b.inspect(); state.Replaced(b.cfg, origin, position, at) {
		t.Error("the slot counts as replaced although its new begin is noted")
	}
	if found := b.findings(); !slices.Contains(found, "slot_gap") { // a neighbour's transaction can raise others
		t.Errorf("findings = %q, want slot_gap among them", found)
	}
}
