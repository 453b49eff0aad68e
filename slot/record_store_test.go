package slot

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

// slotDatabaseWithRecord returns a slotDatabase with a slot and both copies of the record.
func slotDatabaseWithRecord(t *testing.T) *slotDatabase {
	t.Helper()
	b := newSlotDatabase(t)
	b.exec(state.DDL)
	b.create()
	return b
}

func (b *slotDatabase) must(err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

// stranger returns the slotDatabase as a role without privileges sees it.
func (b *slotDatabase) stranger() *slotDatabase {
	b.Helper()
	role := sandbox.Name(b.TB)
	b.exec(`CREATE ROLE ` + role)
	b.Cleanup(func() { b.exec(`DROP OWNED BY `+role, `DROP ROLE `+role) })
	cc := b.cc.Copy()
	cc.RuntimeParams["role"] = role
	return &slotDatabase{TB: b.TB, cc: cc, conn: connect(b.TB, cc), cfg: b.cfg}
}

func (b *slotDatabase) grantee() *slotDatabase {
	b.Helper()
	other := b.stranger()
	b.exec(other.inspect().GrantAdvice(b.cfg))
	return other
}

func (b *slotDatabase) repaired(s State, stored ...string) {
	b.Helper()
	if statement, err := s.RecordRepair(b.ctx(), b.conn, b.cfg, Filled{Stored: stored}); err != nil || statement != "" {
		b.Fatalf("the repair was not recorded: %v", err)
	}
}

func (b *slotDatabase) wantGap(want string) {
	b.Helper()
	if got := b.inspect().Gap(b.cfg); got != want {
		b.Errorf("gap %q, want %q", got, want)
	}
}

func TestMarkSurvivesTheLossOfEitherCopy(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	stale := b.inspect().Publication.Comment
	b.exec(`CREATE TABLE backup AS TABLE relay_state.slots`)
	for _, damage := range []string{
		commentSQL(b.cfg, stale), commentSQL(b.cfg, ""), commentSQL(b.cfg, stale[:len(stale)/2]),
		`TRUNCATE relay_state.slots; INSERT INTO relay_state.slots TABLE backup`, `TRUNCATE relay_state.slots`,
		`UPDATE relay_state.slots SET value = '[1]'`, `UPDATE relay_state.slots SET version = 99`, `DROP SCHEMA relay_state CASCADE`,
	} {
		t.Log(damage)
		b.must(Park(b.ctx(), b.conn, b.cfg, []string{"a"}))
		b.must(NoteLedger(b.ctx(), b.conn, b.cfg))
		b.must(b.inspect().Record(b.ctx(), b.conn, b.cfg, "why"))
		b.exec(damage)
		for range 2 { // before and after the leader has restored the copy
			b.wantParked("a")
			b.wantGap("why")
			b.must(b.inspect().Record(b.ctx(), b.conn, b.cfg, ""))
		}
		s := b.inspect()
		if _, write := s.Recorded(b.cfg, ""); write || !s.HadLedger(b.cfg) {
			t.Errorf("another write = %t, ledger = %t", write, s.HadLedger(b.cfg))
		}
		b.repaired(s, "a")
		b.wantParked()
		b.wantGap("")
	}
}

func TestGranteeAndEarlierReleaseKeepEachOthersChanges(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseWithRecord(t)
	other := b.grantee()
	b.must(Park(b.ctx(), other.conn, b.cfg, []string{"new"}))
	earlier := strings.Replace(strings.TrimSuffix(b.inspect().Publication.Comment, "}"), `"settled"`, `"gap"`, 1)
	b.exec(commentSQL(b.cfg, earlier+`,"parked":["old"]}`))
	b.wantParked("new", "old")
	b.wantFindings("events_parked", "slot_gap")
	other.repaired(other.inspect(), "new", "old")
	b.wantFindings()
}

func TestUnreadableStateBreaksContinuityOnceItIsGranted(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseWithRecord(t)
	blind := b.stranger()
	_, before := blind.inspect().Continuity(b.cfg)
	b.grantee()
	if _, after := blind.inspect().Continuity(b.cfg); before != "" || after == "" {
		t.Errorf("before %q, after %q", before, after)
	}
}

func TestConcurrentWritersLoseNothing(t *testing.T) {
	t.Parallel()
	b := slotDatabaseWithRecord(t)
	var writers sync.WaitGroup
	for w, conn := range []*pgx.Conn{b.conn, connect(t, b.cc), b.grantee().conn} {
		writers.Go(func() {
			for i := range 10 {
				if err := Park(t.Context(), conn, b.cfg, []string{fmt.Sprint(w, i)}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writers.Wait()
	if n := b.inspect().Parked(); n != 30 {
		t.Errorf("%d are parked", n)
	}
}

func TestTextBehindTheMarkMovesInFrontOfIt(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := newSlotDatabase(t)
	b.create()
	b.must(Park(b.ctx(), b.conn, b.cfg, []string{"a"}))
	mark := b.inspect().Publication.Comment
	for _, comment := range []string{mark + " (ticket)", mark + " (ticket)" + mark} {
		b.exec(commentSQL(b.cfg, comment))
		b.wantParked("a")
		b.repaired(b.inspect())
		if got := b.inspect().Publication.Comment; got != " (ticket)"+mark {
			t.Errorf("comment %s", got)
		}
	}
}

func TestLateStatementOrRepairKeepsAGap(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	b := slotDatabaseWithRecord(t)
	for _, writer := range []*slotDatabase{b, b.grantee()} {
		b.must(b.inspect().Record(b.ctx(), b.conn, b.cfg, "first"))
		early := b.inspect()
		b.must(writer.inspect().Record(b.ctx(), writer.conn, b.cfg, "second"))
		if _, err := b.conn.Exec(b.ctx(), early.SettledSQL(b.cfg)); (err != nil) != (writer == b) {
			t.Errorf("the late statement: %v", err)
		}
		b.repaired(early)
		b.wantGap("second")
		b.exec(b.inspect().SettledSQL(b.cfg))
		b.wantGap("")
	}
}
