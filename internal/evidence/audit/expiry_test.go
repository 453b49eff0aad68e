package audit

import (
	"context"
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/slot"
)

// revise changes a stored segment, as another process would.
func (s *ledgerScene) revise(segment ledger.Segment, change func(*ledger.Segment)) ledger.Segment {
	s.t.Helper()
	change(&segment)
	s.must(s.ledger().Revise(s.ctx, &segment))
	return segment
}

// The oldest segment has the receipts of the rows from 100 to 200. Each case acts after the turn's check, and all but
// the first few just fail one condition of its expiry (I11).
func TestSegmentExpiresOnlyIfNoRowCanNeedIt(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	var now *facts
	row := func(table string, n int64) func() { return func() { s.insert(table, n) } }
	oldest := func(undated bool, unseen int) {
		now.view.Index[0] = s.revise(now.view.Index[0], func(segment *ledger.Segment) {
			segment.Undated = undated
			segment.Unseen = unseen
		})
	}
	lateChunk := func(created string) {
		s.exec(`INSERT INTO relay_state.ledger SELECT slot, $1, version, acked, $2, first_seq, last_seq, baseline, `+created+`
			FROM relay_state.ledger WHERE first_seq = 900`, now.view.Index[0].After+1, now.view.Index[0].Stream)
	}
	for name, c := range map[string]struct {
		meanwhile      func()
		expires, fails bool
		undo           string
	}{
		"no row":                  {meanwhile: func() {}, expires: true},
		"a row just before":       {meanwhile: row("last", 99), expires: true},
		"a row just after":        {meanwhile: row("last", 201), expires: true},
		"two sweeps found no row": {meanwhile: func() { oldest(true, 2) }, expires: true},
		"another cluster's seal": {
			meanwhile: func() { now.Xmin, now.Next = 3, now.view.Index[0].SealedBy }, expires: true,
		},
		"its first row":            {meanwhile: row("first", 100)},
		"its last row, last table": {meanwhile: row("last", 200)},
		"an entry without a time":  {meanwhile: func() { oldest(true, 0) }},
		"one sweep found no row":   {meanwhile: func() { oldest(true, 1) }},
		"a row may be invisible":   {meanwhile: func() { now.Xmin = now.view.Index[0].SealedBy }},
		"rows are out of sight":    {meanwhile: func() { now.partial = true }},
		"a partition is detached":  {meanwhile: func() { s.exec(leftover) }},
		"the duplicate window": {meanwhile: func() {
			now.stream.Observed.DuplicateWindow = now.At.Sub(now.view.Index[0].SealedAt) + time.Microsecond
		}},
		"the last table is large and has no index": {meanwhile: func() {
			now.tables[1].Heaps = []rowset.Heap{{Blocks: rowset.SmallBlocks + 1}}
		}},
		"the last table has no timestamp": {meanwhile: func() { now.tables[1].Catalog = &slot.Table{} }},
		"a comparison has found a row elsewhere": {meanwhile: func() {
			s.insert("last", 250)
			s.revise(now.view.Index[0], func(segment *ledger.Segment) { segment.Created.To = 250 })
		}},
		"a comparison has found a row after two sweeps": {meanwhile: func() {
			oldest(true, 2)
			s.revise(now.view.Index[0], func(segment *ledger.Segment) { segment.Unseen = 0 })
		}},
		"a chunk has committed after the seal": {meanwhile: func() {
			s.insert("last", 900)
			lateChunk("entries")
		}},
		"and after two sweeps": {meanwhile: func() {
			oldest(false, 2)
			s.insert("last", 900)
			lateChunk("entries")
		}},
		"a late chunk has no times": {meanwhile: func() { lateChunk("substring(entries FOR 44)") }},
		"the last table cannot be read": {
			meanwhile: func() { s.exec(`ALTER TABLE last RENAME created_at TO renamed`) },
			undo:      `ALTER TABLE last RENAME renamed TO created_at`,
			fails:     true,
		},
		"the header cannot be written": {fails: true, meanwhile: func() {
			s.exec(`ALTER TABLE relay_state.slots ADD CONSTRAINT refusal CHECK (false) NOT VALID`)
		}},
	} {
		s.reset()
		s.exec(`DELETE FROM relay_state.ledger`) // which leaves ids free for a late chunk
		s.addSegments([]int64{100, 200}, []int64{900})
		now = s.look()
		c.meanwhile()
		for turn := range 2 { // the first turn may only correct the segment
			s.round = round{}
			if err := s.expire(s.ctx, s.conn, now); (err != nil) != c.fails {
				t.Errorf("%s: turn %d ends with %v", name, turn, err)
			}
		}
		s.exec(c.undo)
		if s.hasEntry(100) == c.expires || !s.hasEntry(900) {
			t.Errorf("%s: the oldest segment stays: %t, and the newest: %t", name, s.hasEntry(100), s.hasEntry(900))
		}
	}
}

// The newest receipts show a new leader whether the broker has gone back, whatever follows them.
func TestNewestReceiptsNeverExpire(t *testing.T) {
	receipts := ledger.Segment{Range: ledger.Range{First: 1, Last: 1}}
	var notes ledger.Segment
	for name, c := range map[string]struct {
		index ledger.Index
		want  int
	}{
		"no segment":         {nil, 0},
		"one":                {ledger.Index{receipts}, 0},
		"two":                {ledger.Index{receipts, receipts}, 1},
		"notes follow":       {ledger.Index{receipts, receipts, notes, notes}, 1},
		"notes follow alone": {ledger.Index{receipts, notes}, 0},
	} {
		now := facts{view: &ledger.View{Index: c.index}, moment: moment{Xmin: 1, Next: 1}}
		if got := len(now.mayExpire()); got != c.want {
			t.Errorf("%s: %d segments may expire, want %d", name, got, c.want)
		}
	}
}

// Every other segment is needed, and they are more than one turn examines. A row that turns up at the time of an
// expired one must be unknown, because as a missing row it would be sent again. No other row may be.
func TestExpiryJudgesEachSegmentByItself(t *testing.T) {
	t.Parallel()
	const segments = 2*mostProbes + 4
	s := newLedgerScene(t)
	s.reset()
	var all [][]int64
	for n := int64(1); n <= segments; n++ {
		all = append(all, []int64{n})
		if n%2 == 0 {
			s.insert("last", n)
		}
	}
	s.addSegments(all...)
	s.exec(`INSERT INTO relay_state.ledger SELECT 'neighbour', id, version, acked, stream, first_seq, last_seq, baseline, entries
		FROM relay_state.ledger`)
	const theirs = `SELECT array_agg(l ORDER BY id) FROM relay_state.ledger l WHERE slot = 'neighbour'`
	before := s.text(theirs)
	for range 2 {
		s.must(s.expire(s.ctx, s.conn, s.look()))
	}
	header := s.look().header
	for n := int64(1); n <= segments; n++ {
		if needed := n%2 == 0; s.hasEntry(n) != needed || header.HasForgotten(n) == needed {
			t.Errorf("row %d exists: %t, has its entry: %t, is forgotten: %t", n, needed, s.hasEntry(n), header.HasForgotten(n))
		}
	}
	if s.text(theirs) != before {
		t.Error("the neighbour's ledger has changed")
	}
}

// Two sweeps that find no row for a segment let it expire. Only one that has seen every row counts (I11).
func TestOnlyASweepOfAllRowsCountsAgainstASegment(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	both := s.Slot.Tables
	var swept *sweep
	for name, c := range map[string]struct {
		before, after func() // the check
		selected      func() reconcile.Selection
		unseen        int
	}{
		"a scan":                  {unseen: 2},
		"a snapshot":              {selected: func() reconcile.Selection { return reconcile.Sweep(nil) }, unseen: 2},
		"the end of the slices":   {selected: reconcile.Accounts, unseen: 1},
		"a row in the last table": {before: func() { s.insert("last", 100) }, unseen: 0},
		"a partition is detached": {after: func() { s.exec(leftover) }, unseen: 1},
		"a partition has come back": {
			before: func() { s.exec(leftover) }, after: func() { s.exec(`DROP TABLE leftover`) }, unseen: 1,
		},
		"a table is not listed": {after: func() { s.Slot.Tables = both[:1] }, unseen: 1},
		"an older transaction runs": {
			after: func() { swept.start.Xmin = swept.start.view.Index[1].SealedBy }, unseen: 1,
		},
	} {
		s.Slot.Tables = both
		s.reset()
		for _, segment := range s.addSegments([]int64{50}, []int64{100}, []int64{100, 150}) {
			s.revise(segment, func(segment *ledger.Segment) { segment.Unseen = 1 })
		}
		if c.before != nil {
			c.before()
		}
		swept = s.beginSweep(s.look())
		if c.after != nil {
			c.after()
		}
		if c.selected == nil {
			c.selected = s.scan
		}
		s.must(s.compare(c.selected(), nil, func(ctx context.Context, comparison *reconcile.Comparison) error {
			return s.conclude(ctx, s.conn, comparison, swept)
		}))
		for _, segment := range s.look().view.Index[1:3] { // the row has an entry in both
			if segment.Unseen != c.unseen {
				t.Errorf("%s: %d sweeps count against segment %d, want %d", name, segment.Unseen, segment.Stream, c.unseen)
			}
		}
	}
}

// A check must notice rows that no query of the listed tables can see.
func TestCheckNoticesRowsOutOfSight(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	s.reset()
	if s.look().partial {
		t.Error("all rows are in sight, and the check denies it")
	}
	s.exec(leftover)
	if !s.look().partial {
		t.Error("the check has overlooked a detached partition")
	}
	s.reset()
	s.Slot.Tables = s.Slot.Tables[:1]
	if now := s.look(); !now.partial || !now.unlisted {
		t.Error("the check has overlooked a table that is not listed")
	}
}

// The segment behind the last one that a turn deletes is still needed, and the one after it is not.
func TestExpiryGoesOnBehindItsLimit(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const needed, unneeded, newest = mostExpired + 1, mostExpired + 2, mostExpired + 3
	s := newLedgerScene(t)
	s.reset()
	s.exec(`SET synchronous_commit = off; DELETE FROM relay_state.ledger`)
	var all [][]int64
	for n := int64(1); n <= newest; n++ {
		all = append(all, []int64{n})
	}
	s.addSegments(all...)
	s.insert("last", needed)
	for turn, stays := range []bool{true, false} {
		s.must(s.expire(s.ctx, s.conn, s.look()))
		if s.hasEntry(mostExpired) || !s.hasEntry(needed) || s.hasEntry(unneeded) != stays || !s.hasEntry(newest) {
			t.Errorf("turn %d leaves the segments %+v", turn, s.look().view.Index)
		}
	}
}

// The receipts up to sequence 3 have expired. A hole among them would make the events of a lost slot unknown.
func TestHoleAmongExpiredReceiptsCallsForASnapshot(t *testing.T) {
	t.Parallel()
	s := newLedgerScene(t)
	for _, lacking := range []int64{1, 2, 3, 4} {
		s.reset()
		now := s.look()
		now.header.ForgottenThrough = 3
		for n := int64(1); n <= 5; n++ {
			of := ledger.IDOf(now.stream.Observed.Created)
			if n == lacking {
				of++
			}
			s.addReceipts(of, n)
		}
		for range 2 { // the check is not done until a snapshot has closed the hole
			s.must(s.checkAccounted(s.ctx, s.conn, now))
			if hole := lacking <= 3; s.snapshotDue != hole || s.position.AccountedChecked == hole {
				t.Errorf("without sequence %d a snapshot is due: %t, at %+v", lacking, s.snapshotDue, s.position)
			}
		}
	}
}
