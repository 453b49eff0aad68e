package audit

import (
	"log/slog"
	"reflect"
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
)

// An open transaction has the newest id. Its rows are invisible, so the moment must count it as running.
func TestMomentHasAnOpenTransaction(t *testing.T) {
	t.Parallel()
	url := sandbox.Database(t)
	s := connectToState(t, url)
	writer := connectToState(t, url)
	writer.exec(`BEGIN`)
	var id uint64
	s.must(writer.conn.QueryRow(t.Context(), `SELECT pg_current_xact_id()`).Scan(&id))
	m, err := currentMoment(t.Context(), s.conn)
	if err != nil || m.Xmin > id || m.Next <= id {
		t.Fatalf("transaction %d runs at %+v: %v", id, m, err)
	}
	t.Run("after a wait", func(t *testing.T) {
		sandbox.Long(t)
		s.exec(`SELECT pg_current_xact_id()`) // a later transaction ends
		if later, err := awaitWriters(t.Context(), s.conn, m); err != nil || later.Xmin > id || later.Next != m.Next {
			t.Errorf("transaction %d runs at %+v: %v", id, later, err)
		}
	})
}

// While a sweep runs, transactions end, messages arrive, a partition joins and there is trouble. The sweep has seen
// none of that, so its horizon is that of its start.
func TestSweepVouchesOnlyForItsStart(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	for name, begin := range map[string]func(*Auditor, *facts) func(*facts) *sweep{
		"at once": func(a *Auditor, start *facts) func(*facts) *sweep {
			swept := a.beginSweep(start)
			return func(*facts) *sweep { return swept }
		},
		"in slices": func(a *Auditor, start *facts) func(*facts) *sweep {
			a.position.beginSlices(start)
			return a.endOfSlices
		},
	} {
		a, start := s.leader()
		start.Xmin, start.Next = 700, 710
		start.point = nil
		start.tables[0].Catalog = &slot.Table{}
		end := begin(a, start)

		now := *start
		now.moment = moment{At: time.Unix(990, 0), Xmin: 720, Next: 730}
		now.stream.Observed.LastSeq = 30
		now.tables = []table{start.tables[0], {Table: rowset.Table{Heaps: []rowset.Heap{{OID: 3}}}}}
		a.noteSign("trouble")
		s.must(a.finishSweep(t.Context(), s.conn, &now, end(&now)))

		got, err := reconcile.LoadHorizon(t.Context(), s.conn, "own", now.Next)
		s.must(err)
		want := &reconcile.Horizon{
			Xmin: 700, Relations: []uint32{1, 2}, Stream: ledger.IDOf(time.Unix(1, 0)), Sequence: 20,
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the horizon is %+v, want %+v", name, got, want)
		}
		if p := a.position; p.Sequence != 20 || !p.hasUnsweptSign() || len(p.Moments) != 1 {
			t.Errorf("%s: the position is %+v", name, p)
		}
	}
}

// The sweep has seen the ledger up to a later sequence than its horizon. The writers of the newest moment still run.
func TestSweepGivesThePointEachOfItsParts(t *testing.T) {
	t.Parallel()
	s := newAuditState(t)
	a, now := s.leader()
	a.position.Moments = append(a.position.Moments, moment{At: time.Unix(800, 0)})
	a.position.Backdating = backdating{Today: 7, Yesterday: 6}
	swept := a.beginSweep(now)
	swept.point = reconcile.Point{Stream: 3, Sequence: 21, LastLoss: 4, Baselines: []string{"a"}}
	s.must(a.finishSweep(t.Context(), s.conn, now, swept))
	got, err := reconcile.LoadHorizon(t.Context(), s.conn, "own", 0)
	s.must(err)
	want := swept.point
	want.At = time.Unix(500, 0).UTC()
	want.Backdating = 7
	want.Relations = []uint32{1, 2}
	if !reflect.DeepEqual(got.Point, &want) {
		t.Errorf("the point is %+v, want %+v", got.Point, want)
	}
}

// A message that is gone counts as another publisher's only among the sequences whose receipts are all written (I11).
func TestSweepTrustsOnlyTheReceiptsSinceTheLastPass(t *testing.T) {
	for signs, want := range []ledger.Range{{First: 16, Last: 20}, {}} {
		var a Auditor
		a.position = position{Sequence: 15, Signs: signs}
		var now facts
		now.stream.Observed.FirstSeq, now.stream.Observed.LastSeq = 3, 20
		if got := a.beginSweep(&now).allReceipted; got != want {
			t.Errorf("after %d signs of trouble the sweep trusts %+v, want %+v", signs, got, want)
		}
	}
}

// The position is at sequence 15, and the stream was last seen at sequence 12.
func TestPositionGoesBackWithItsHistory(t *testing.T) {
	moments := []moment{{At: time.Unix(1, 0), Xmin: 10, Next: 11}, {At: time.Unix(2, 0), Xmin: 12, Next: 13}}
	for story, c := range map[string]struct {
		history        string
		last, sequence uint64
		moments        []moment
	}{
		"nothing has happened": {"", 20, 15, moments},
		"the broker went back": {"", 14, 14, moments},
		"a failover":           {"another", 20, 12, []moment{{At: time.Unix(1, 0), Xmin: 5}}},
	} {
		p := position{Moments: moments, Sequence: 15}
		now := facts{moment: moment{At: time.Unix(3, 0), Xmin: 5, Next: 6}, history: c.history}
		now.stream.Before.LastSeq = 12
		now.stream.Observed.LastSeq = c.last
		p.adopt(&now)
		if p.Sequence != c.sequence || !reflect.DeepEqual(p.Moments, c.moments) {
			t.Errorf("%s: the position is %+v", story, p)
		}
	}
}

// A sweep that runs beside the pass may not have read that row, and must not store a horizon beyond it.
func TestFaultOfAPassReachesTheSweep(t *testing.T) {
	for kind, want := range map[verdict.Kind]faults{verdict.Missing: {Missing: 1}, verdict.Unknown: {Unknown: 1}} {
		pass := turn{Auditor: &Auditor{Log: slog.New(slog.DiscardHandler)}, now: &facts{}}
		var faulty, clean reconcile.Tally
		faulty.Counts[kind] = 1
		for _, tally := range []*reconcile.Tally{&faulty, &clean} {
			if err := pass.reportRecent(t.Context(), tally, time.Unix(2, 0), time.Unix(1, 0)); err != nil {
				t.Fatal(err)
			}
		}
		if p := pass.position; p.SinceSweep != want || !p.hasUnsweptSign() {
			t.Errorf("after %+v the position is %+v", want, p)
		}
	}
}
