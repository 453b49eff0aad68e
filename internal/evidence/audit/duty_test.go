package audit

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/postgres/state"
	"github.com/relay/relay/internal/sandbox"
)

// The duties of two repairs, one after the other.
const firstDuty, laterDuty Duty = 1_000_000, 2_000_000

// auditState is a database with relay's state. Beside the slot "own" it has a neighbour with the same duty and point,
// which no test may change.
type auditState struct {
	t    *testing.T
	conn *pgx.Conn
}

func newAuditState(t *testing.T) *auditState {
	t.Helper()
	s := connectToState(t, sandbox.Database(t))
	s.exec(state.DDL)
	s.owe("neighbour", firstDuty)
	s.must(reconcile.SaveHorizon(t.Context(), s.conn, "neighbour", &reconcile.Horizon{Point: &reconcile.Point{}}))
	const neighbour = `SELECT array_agg(s ORDER BY section) FROM relay_state.slots s WHERE slot = 'neighbour'`
	before := s.text(neighbour)
	t.Cleanup(func() {
		if after := s.text(neighbour); after != before {
			t.Errorf("another slot's state has changed from %s to %s", before, after)
		}
	})
	return s
}

func connectToState(t *testing.T, url string) *auditState {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return &auditState{t: t, conn: conn}
}

func (s *auditState) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *auditState) exec(sql string) {
	s.t.Helper()
	_, err := s.conn.Exec(s.t.Context(), sql)
	s.must(err)
}

// text also works in a clean-up, when the test's context has ended.
func (s *auditState) text(sql string) (text string) {
	s.t.Helper()
	s.must(s.conn.QueryRow(context.Background(), "SELECT coalesce(("+sql+")::text, '')").Scan(&text))
	return text
}

// stored returns a value from a section of the slot, "" if it has none. path is a list of keys.
func (s *auditState) stored(section, path string) string {
	s.t.Helper()
	return s.text(`SELECT value #>> '{` + path + `}' FROM relay_state.slots WHERE slot = 'own' AND section = '` + section + `'`)
}

func (s *auditState) storedDuty() Duty {
	s.t.Helper()
	since, _ := strconv.ParseInt(s.stored("duty", "since"), 10, 64) // no section means no duty
	return Duty(since)
}

func (s *auditState) owe(slot string, d Duty) {
	s.t.Helper()
	s.must(Owe(s.t.Context(), s.conn, slot, time.UnixMicro(int64(d))))
}

// refuse makes the writes of a section fail, until the next call of leader.
func (s *auditState) refuse(section string) {
	s.t.Helper()
	s.exec(`ALTER TABLE relay_state.slots ADD CONSTRAINT refused CHECK (section <> '` + section + `') NOT VALID`)
}

// leader resets the slot's state to a point at sequence 10. It returns an auditor that has found no trouble, and the
// facts of its next check: a large table of two partitions, and a stream of 20 messages.
func (s *auditState) leader() (*Auditor, *facts) {
	s.t.Helper()
	s.exec(`ALTER TABLE relay_state.slots DROP CONSTRAINT IF EXISTS refused; DELETE FROM relay_state.slots WHERE slot = 'own'`)
	now := &facts{moment: moment{At: time.Unix(900, 0)}, hasLedger: true, view: &ledger.View{}}
	heaps := []rowset.Heap{{OID: 1, Blocks: rowset.SmallBlocks}, {OID: 2, Blocks: 1}}
	now.tables = []table{{Table: rowset.Table{Heaps: heaps}, indexed: true}}
	now.stream.Observed.Created = time.Unix(1, 0)
	now.stream.Observed.Retention = "limits"
	now.stream.Observed.FirstSeq = 1
	now.stream.Observed.LastSeq = 20
	now.stream.Observed.Messages = 20
	horizon := now.horizon()
	now.stream.Before.Stream = horizon.Stream
	now.point = &reconcile.Point{
		At: time.Unix(100, 0), Relations: horizon.Relations, Stream: horizon.Stream, Sequence: 10,
	}
	horizon.Sequence = 10
	horizon.Point = now.point
	s.must(reconcile.SaveHorizon(s.t.Context(), s.conn, "own", &horizon))

	a := &Auditor{Log: slog.New(slog.DiscardHandler), Recorder: &ledger.Recorder{}}
	a.Slot.Slot = "own"
	a.position = position{Moments: []moment{{At: time.Unix(500, 0)}}, Sequence: 15}
	a.last = *now
	return a, now
}

// I13: only a whole sweep that began under the duty ends it.
func TestOnlyAWholeLaterSweepEndsTheDuty(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	leavePending := func(w *sweep) { w.tally.Counts[verdict.Pending] = 1 }
	errSweep := errors.New("the sweep has failed")
	for story, c := range map[string]struct {
		change func(*sweep)
		want   Duty
		fails  bool
	}{
		"the sweep has passed":          {change: func(*sweep) {}},
		"it began before the duty":      {change: func(w *sweep) { w.Duty = 0 }, want: laterDuty},
		"it began under an earlier one": {change: func(w *sweep) { w.Duty = firstDuty }, want: laterDuty},
		"a row is pending":              {change: leavePending, want: laterDuty},
		"it has not seen one table":     {change: func(w *sweep) { w.start.unlisted = true }, want: laterDuty},
		"it has failed":                 {change: func(w *sweep) { w.err = errSweep }, want: laterDuty, fails: true},
		"the end cannot be stored":      {change: func(*sweep) { s.refuse("duty") }, want: laterDuty, fails: true},
	} {
		a, now := s.leader()
		s.owe("own", laterDuty)
		now.duty = laterDuty
		swept := a.beginSweep(now)
		c.change(swept)
		if err := a.finishSweep(t.Context(), s.conn, now, swept); (err != nil) != c.fails {
			t.Errorf("%s: the error is %v", story, err)
		}
		if got := s.storedDuty(); got != c.want || now.duty != c.want {
			t.Errorf("%s: the duty is %d, and %d for the rest of the turn, want %d", story, got, now.duty, c.want)
		}
	}
}

// I13: the slices that a sweep has compared before the repair say nothing about the rows that the repair has left.
func TestNewDutyBeginsTheSweepAgain(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	for story, c := range map[string]struct {
		duty    Duty
		history string
		again   bool
	}{
		"the duty is the same":   {duty: firstDuty},
		"a refusal has ended it": {},
		"there is a later duty":  {duty: laterDuty, again: true},
		"the slot is a new one":  {duty: firstDuty, history: "another", again: true},
	} {
		a, now := s.leader()
		now.duty = firstDuty
		a.position.Duty = firstDuty
		a.position.beginSlices(now)
		now.duty = c.duty
		now.history = c.history
		s.must(a.follow(t.Context(), s.conn, nil, now))
		dropped := s.stored("position", "sweep") == ""
		if due := a.position.hasUnsweptSign(); dropped != c.again || due != c.again {
			t.Errorf("%s: the slices are dropped: %t, and a sweep is due: %t", story, dropped, due)
		}
	}
}

// A leader that knows nothing of the repair stores its position afterwards.
func TestDutyLeavesASignThatNoLeaderOverwrites(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	a, now := s.leader()
	a.position.beginSlices(now)
	s.must(a.savePosition(t.Context(), s.conn))
	s.owe("own", firstDuty)
	if progress := s.stored("position", "sweep"); progress != "" {
		t.Errorf("the next leader would continue the sweep %s", progress)
	}
	s.must(a.savePosition(t.Context(), s.conn))
	if signs := s.stored("position", "signs"); signs != "1" {
		t.Errorf("the position has %q signs of trouble, want 1", signs)
	}
}

// I12: the rows of a restored duty may have been delivered after the backup.
func TestRestoredDutyDoesNotCount(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	expect := func(when string, want Duty) {
		if got, err := LoadDuty(t.Context(), s.conn, "own"); got != want || err != nil {
			t.Errorf("%s the duty is %d, want %d: %v", when, got, want, err)
		}
	}
	expect("beside that of another slot", 0)
	s.owe("own", laterDuty)
	expect("after a repair", laterDuty)
	s.exec(`UPDATE relay_state.slots SET value = value WHERE slot = 'own'`)
	expect("after a restore", 0)
	s.must(firstDuty.End(t.Context(), s.conn, "own"))
	expect("after the next write", 0)
}

// An open transaction plays a repair that stores a later duty while the sweep ends its own.
func TestEndOfADutyWaitsForARepair(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	s.owe("own", firstDuty)
	leader := connectToState(t, s.conn.Config().ConnString())
	watcher := connectToState(t, s.conn.Config().ConnString())
	ended := make(chan error, 1)
	s.must(changeDuty(t.Context(), s.conn, "own", func(Duty) Duty {
		go func() { ended <- firstDuty.End(t.Context(), leader.conn, "own") }()
		sandbox.WaitFor(t, sandbox.Patience, "the leader waits for the repair", func() (bool, error) {
			return watcher.text(`SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'`) == "1", nil
		})
		return laterDuty
	}))
	s.must(<-ended)
	if got := s.storedDuty(); got != laterDuty {
		t.Errorf("the duty is %d, want that of the repair", got)
	}
}
