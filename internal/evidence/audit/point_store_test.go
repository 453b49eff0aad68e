package audit

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
)

// storedPoint returns the sequence of the stored point, "" if there is none.
func (s *auditState) storedPoint() string { return s.stored("horizon", "point,sequence") }

// I14: each check withdraws a point that no longer describes the stream, the ledger or the tables.
func TestCheckWithdrawsAPointThatNoLongerHolds(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	attach := func(blocks int64) func(*facts) {
		return func(f *facts) {
			joined := rowset.Table{Heaps: []rowset.Heap{{OID: 3, Blocks: blocks}}}
			f.tables = append(f.tables, table{Table: joined})
		}
	}
	for story, c := range map[string]struct {
		change func(*facts)
		stays  bool
	}{
		"nothing has happened":         {func(*facts) {}, true},
		"an empty table has joined":    {attach(0), true},
		"a table with rows has joined": {attach(1), false},
		"the state was restored":       {func(f *facts) { f.stream.Stale = true }, false},
		"a message was deleted":        {func(f *facts) { f.stream.Observed.Messages-- }, false},
		"the stream was recreated":     {func(f *facts) { f.stream.Observed.Created = time.Unix(2, 0) }, false},
		"a row depends on a loss":      {func(f *facts) { f.header.Unrepaired = true }, false},
	} {
		a, now := s.leader()
		c.change(now)
		s.must(a.keepOrWithdrawPoint(t.Context(), s.conn, now))
		if stored := s.storedPoint() != ""; stored != c.stays || (now.point != nil) != c.stays {
			t.Errorf("%s: a point is stored: %t, and the turn goes on with %+v", story, stored, now.point)
		}
		if due := a.position.hasUnsweptSign(); due == c.stays {
			t.Errorf("%s: a sweep is due: %t", story, due)
		}
		if c.stays && a.position.Sequence != 10 {
			t.Errorf("%s: the next pass begins after sequence %d, and not at the point", story, a.position.Sequence)
		}
	}
}

// The position is at sequence 15 and second 500, and the point at sequence 10 and second 100.
func TestPassMovesThePointOnlyOverWhatItHasSeen(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	for story, c := range map[string]struct {
		through      uint64
		slotPassed   bool
		sequence, at string
	}{
		"the ledger reaches the position": {15, true, "15", "1970-01-01T00:08:20Z"},
		"the slot is behind":              {15, false, "15", time.Unix(100, 0).Format(time.RFC3339)},
		"the ledger ends just before it":  {14, true, "", ""},
	} {
		a, now := s.leader()
		a.position.Moments = append(a.position.Moments, moment{At: time.Unix(800, 0)}) // whose writers still run
		a.position.Backdating.Yesterday = 7
		s.must(a.movePoint(t.Context(), s.conn, now, c.through, c.slotPassed))
		sequence := s.storedPoint()
		at := s.stored("horizon", "point,at")
		if sequence != c.sequence || at != c.at {
			t.Errorf("%s: the point is at %q and %q, want %q and %q", story, sequence, at, c.sequence, c.at)
		}
		if backdating := s.stored("horizon", "point,backdating_ns"); c.sequence != "" && backdating != "7" {
			t.Errorf("%s: the point has the backdating %q", story, backdating)
		}
	}
}

// I14: a repair does not look behind the horizon or the point, so only a sweep that has found nothing stores them.
// There is a horizon at sequence 10 without a point, and the sweep began at sequence 20.
func TestOnlyACleanSweepStoresHorizonAndPoint(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	counts := func(kind verdict.Kind) func(*Auditor, *sweep) {
		return func(_ *Auditor, w *sweep) { w.tally.Counts[kind] = 1 }
	}
	for story, c := range map[string]struct {
		change         func(*Auditor, *sweep)
		horizon, point string
	}{
		"all rows are stored":         {counts(verdict.Stored), "20", "20"},
		"a row is pending":            {counts(verdict.Pending), "10", ""},
		"a row is missing":            {counts(verdict.Missing), "", ""},
		"a row is unknown":            {counts(verdict.Unknown), "", ""},
		"a slice has found a fault":   {func(_ *Auditor, w *sweep) { w.found.Missing = 1 }, "", ""},
		"a pass beside it has":        {func(a *Auditor, _ *sweep) { a.position.SinceSweep.Unknown = 1 }, "", ""},
		"there was trouble meanwhile": {func(a *Auditor, _ *sweep) { a.noteSign("trouble") }, "20", ""},
		"a receipt is not written":    {func(_ *Auditor, w *sweep) { w.point.Sequence-- }, "20", ""},
	} {
		a, now := s.leader()
		s.must(a.withdrawPoint(t.Context(), s.conn, now))
		swept := a.beginSweep(now)
		swept.point.Sequence = 20
		c.change(a, swept)
		s.must(a.finishSweep(t.Context(), s.conn, now, swept))
		horizon := s.stored("horizon", "sequence")
		point := s.storedPoint()
		if horizon != c.horizon || point != c.point {
			t.Errorf("%s: the horizon is at %q and the point at %q, want %q and %q", story, horizon, point, c.horizon, c.point)
		}
	}
}

// A leader that finds a stored fault counts no sign for it, so the horizon must be gone by then.
func TestFaultIsStoredOnlyOnceTheHorizonIsWithdrawn(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	a, now := s.leader()
	s.refuse("horizon")
	err := a.report(t.Context(), s.conn, now, &diagnosis.Summary{ComparedAt: now.At, Missing: 1})
	if stored := s.stored("audit", "missing"); err == nil || stored != "" || now.point != nil {
		t.Errorf("%q missing events are stored beside the horizon, and the turn has the point %+v: %v", stored, now.point, err)
	}
}

func TestTurnEndsIfItCannotWithdrawThePoint(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	a, now := s.leader()
	now.stream.Stale = true
	s.refuse("horizon")
	if err := a.follow(t.Context(), s.conn, nil, now); err == nil {
		t.Error("the turn goes on, and the point stays")
	}
}

// No pass over the new rows finds the older rows that such trouble has left.
func TestEachTroubleMakesASweepDue(t *testing.T) {
	t.Parallel()
	joined := []table{{Table: rowset.Table{Heaps: []rowset.Heap{{OID: 1, Blocks: 1}}}}}
	last := facts{moment: moment{At: time.Unix(1, 0)}, hasLedger: true, newest: 5}
	if sign := signOfTrouble(&position{}, &last, &last, false); sign != "" {
		t.Fatalf("nothing has changed: %s", sign)
	}
	for story, change := range map[string]func(*facts){
		"a failover":                 func(f *facts) { f.history = "another" },
		"a short path":               func(f *facts) { f.duty = firstDuty },
		"a gap":                      func(f *facts) { f.gap = "a reason" },
		"a restored state":           func(f *facts) { f.stream.Stale = true },
		"a purge":                    func(f *facts) { f.stream.Losses = []ledger.Loss{{}} },
		"a loss that another found":  func(f *facts) { f.header.Unrepaired = true },
		"a broker that went back":    func(f *facts) { f.regressed++ },
		"a revoked privilege":        func(f *facts) { f.hasLedger = false },
		"a ledger that went back":    func(f *facts) { f.newest-- },
		"a receipt that was dropped": func(f *facts) { f.dropped++ },
		"an attached partition":      func(f *facts) { f.tables = joined },
	} {
		now := last
		change(&now)
		if signOfTrouble(&position{}, &last, &now, false) == "" {
			t.Errorf("%s is no sign of trouble", story)
		}
	}
}
