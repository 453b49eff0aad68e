package reconcile

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/postgres/state"
)

// auditedEvidence returns what a repair has read if nothing has happened since the audit stored its horizon and its
// point. There are two tables and ten messages. The stream has lost messages twice, and a repair has made up for that.
func auditedEvidence() (*Evidence, *Horizon) {
	e := &Evidence{Rows: &rowset.Set{}}
	e.Rows.Tables = []rowset.Table{
		{Heaps: []rowset.Heap{{OID: 1, Blocks: 1}}},
		{Heaps: []rowset.Heap{{OID: 2, Blocks: 1}, {OID: 3, Blocks: 1}}},
	}
	e.Observed.Created = time.Unix(1000, 0)
	e.Observed.LastSeq = 10
	e.bound = 10
	e.accounted = ledger.Ranges{{First: 1, Last: 10}}
	e.hasBaseline = []bool{true, true}
	e.header.Streams = []ledger.StreamHistory{{Stream: e.streamID(), Losses: []ledger.Loss{{Chunk: 7}, {Chunk: 4}}}}
	point := e.Point()
	point.Relations = []uint32{1, 2, 3}
	return e, &Horizon{Stream: e.streamID(), Sequence: 10, Relations: point.Relations, Point: &point}
}

// I14: each way in which stream, ledger or tables can differ from the point ends the short path.
func TestShortPathNeedsAPointThatStillHolds(t *testing.T) {
	t.Parallel()
	attach := func(table int, blocks int64) func(*Evidence) {
		return func(e *Evidence) {
			heaps := &e.Rows.Tables[table].Heaps
			*heaps = append(*heaps, rowset.Heap{OID: 9, Blocks: blocks})
		}
	}
	recreate := func(e *Evidence) { e.Observed.Created = time.Unix(2000, 0) }
	loseMore := func(e *Evidence) {
		history := &e.header.Streams[0]
		history.Losses = slices.Insert(history.Losses, 1, ledger.Loss{Chunk: 8})
	}
	const lost, restored, holes, joined = "has lost messages", "lost or restored", "without a receipt", "has joined"
	for story, c := range map[string]struct {
		change   func(*Evidence)
		obstacle string
	}{
		"nothing has happened":              {func(*Evidence) {}, ""},
		"the stream has grown":              {func(e *Evidence) { e.Observed.LastSeq++ }, ""},
		"the stream was recreated":          {recreate, lost},
		"the broker has lost one message":   {func(e *Evidence) { e.Observed.LastSeq-- }, lost},
		"a row depends on a loss":           {func(e *Evidence) { e.header.Unrepaired = true }, lost},
		"a further loss was repaired":       {loseMore, lost},
		"the ledger has forgotten a loss":   {func(e *Evidence) { e.header.Streams[0].Losses = nil }, lost},
		"the ledger is gone":                {func(e *Evidence) { e.NoLedger = state.ErrUnavailable }, restored},
		"the ledger has begun again":        {func(e *Evidence) { e.header.UnrecordedThrough = 1 }, restored},
		"the ledger was restored":           {func(e *Evidence) { e.losses.Stale = true }, restored},
		"the last table lacks its baseline": {func(e *Evidence) { e.hasBaseline[1] = false }, restored},
		"the first message has left a hole": {func(e *Evidence) { e.lastHole = 1 }, holes},
		"the stream cannot be read":         {func(e *Evidence) { e.Unreadable = errors.New("denied") }, holes},
		"the first table has a partition":   {attach(0, 1), joined},
		"the last table has a partition":    {attach(1, 1), joined},
		"a new partition is empty":          {attach(1, 0), ""},
	} {
		e, horizon := auditedEvidence()
		e.Selection = PathFacts{PathFacts: healing.PathFacts{Bytes: 1 << 30}, horizon: horizon}.Selection()
		c.change(e)
		wider, widens := errors.AsType[*widerError](e.checkSelection())
		switch {
		case widens != (c.obstacle != ""):
			t.Errorf("%s: the short path ends: %t", story, widens)
		case widens && (wider.OnShortPath() || !wider.Consistent() || !strings.Contains(wider.Obstacle(), c.obstacle)):
			t.Errorf("%s: the repair goes on with %+v, want the long path for %q", story, wider.Selection, c.obstacle)
		}
	}
}

// A stream without losses has only its creation time to tell it from its predecessor.
func TestPointDoesNotDescribeAnotherStream(t *testing.T) {
	t.Parallel()
	e, _ := auditedEvidence()
	e.header = ledger.Header{}
	point := e.Point()
	e.Observed.Created = e.Observed.Created.Add(time.Microsecond)
	if point.Describes(e.Observed, &e.header) {
		t.Error("the point describes a stream that was created later")
	}
}

func TestLongPathComparesAllRowsUnlessTheHorizonHolds(t *testing.T) {
	t.Parallel()
	accounted := func(r ...ledger.Range) func(*Evidence) { return func(e *Evidence) { e.accounted = r } }
	for story, c := range map[string]struct {
		change  func(*Evidence)
		allRows bool
	}{
		"nothing has happened":            {func(*Evidence) {}, false},
		"a later message has no receipt":  {func(e *Evidence) { e.bound++ }, false},
		"the stream was recreated":        {func(e *Evidence) { e.Observed.Created = time.Unix(2000, 0) }, true},
		"the broker has lost one message": {func(e *Evidence) { e.bound-- }, true},
		"a row depends on a loss":         {func(e *Evidence) { e.header.Unrepaired = true }, true},
		"the first receipt is gone":       {accounted(ledger.Range{First: 2, Last: 10}), true},
		"the last receipt is gone":        {accounted(ledger.Range{First: 1, Last: 9}), true},
	} {
		e, horizon := auditedEvidence()
		e.Selection = unverified(horizon, "a reason")
		c.change(e)
		wider, widens := errors.AsType[*widerError](e.checkSelection())
		if widens != c.allRows || widens && (!wider.AllRows() || !wider.Consistent()) {
			t.Errorf("%s: the repair goes on with %+v, want all rows: %t", story, wider, c.allRows)
		}
	}
}

func TestPointEndsBeforeTheFirstHole(t *testing.T) {
	t.Parallel()
	for want, accounted := range map[uint64]ledger.Ranges{
		10: {{First: 1, Last: 12}}, // the receipts are ahead of the stream that the comparison knows
		9:  {{First: 1, Last: 9}},
		4:  {{First: 1, Last: 4}, {First: 6, Last: 8}, {First: 10, Last: 10}},
		0:  {{First: 2, Last: 10}},
	} {
		e, _ := auditedEvidence()
		e.accounted = accounted
		if got := e.Point().Sequence; got != want {
			t.Errorf("the ledger accounts for %v, and the point is at %d, want %d", accounted, got, want)
		}
	}
}

// A receipt that the short path does not read makes its row look missing, and a sequence for which the point vouches
// wrongly hides a hole.
func TestShortPathReadsEachSegmentThatItNeeds(t *testing.T) {
	t.Parallel()
	rows := ledger.Span{From: 100, To: 200}
	for story, c := range map[string]struct {
		change  func(ledger.Index)
		read    []int64 // segments, from 1
		vouched uint64
	}{
		"all segments are old":                {func(ledger.Index) {}, nil, 40},
		"the first one touches the rows":      {func(x ledger.Index) { x[0].Created.To = 100 }, []int64{1}, 40},
		"the second one has undated rows":     {func(x ledger.Index) { x[1].Undated = true }, []int64{2}, 40},
		"the last one touches the rows":       {func(x ledger.Index) { x[3].Created.To = 100 }, []int64{4}, 30},
		"the last one goes beyond the point":  {func(x ledger.Index) { x[3].Last = 41 }, []int64{4}, 30},
		"the last one is of another stream":   {func(x ledger.Index) { x[3].Stream = 2 }, []int64{4}, 30},
		"the last one has no receipts":        {func(x ledger.Index) { x[3].Range = ledger.Range{} }, []int64{4}, 30},
		"the first one goes beyond the point": {func(x ledger.Index) { x[0].Last = 41 }, []int64{1}, 40},
	} {
		var index ledger.Index // each segment has one chunk, with ten receipts
		for i := range uint64(4) {
			index = append(index, ledger.Segment{
				After: int64(i), Through: int64(i + 1), Stream: 1,
				Range: ledger.Range{First: 10*i + 1, Last: 10*i + 10}, Created: ledger.Span{From: 1, To: 99},
			})
		}
		c.change(index)
		point := Point{Stream: 1, Sequence: 40}
		wanted, vouched := point.chunks(index, rows)
		const tail = 5
		for _, chunk := range append(c.read, tail) {
			has := func(ids ledger.IDs) bool { return ids.After < chunk && chunk <= ids.Through }
			if !slices.ContainsFunc(wanted, has) {
				t.Errorf("%s: chunk %d is not among %v", story, chunk, wanted)
			}
		}
		if vouched != c.vouched {
			t.Errorf("%s: the point vouches through %d, want %d", story, vouched, c.vouched)
		}
	}
}

// Under a duty the audit sends only from this slice, and then takes all missing rows for dealt with.
func TestUnsentSliceHasEveryMissingRow(t *testing.T) {
	t.Parallel()
	var tally Tally
	for _, created := range []int64{20, 10, 40, 30} {
		tally.Add(Verdict{Row: rowset.Row{Created: created}, Kind: verdict.Missing})
	}
	if want := (rowset.Slice{From: 10, To: 40}); tally.Unsent != want {
		t.Errorf("got %+v, want %+v", tally.Unsent, want)
	}
	tally.Add(Verdict{Kind: verdict.Missing})
	if tally.Unsent != rowset.AllRows() {
		t.Errorf("with a row that has no created_at: %+v", tally.Unsent)
	}
}

// Only a verified sweep stores a horizon, behind which no repair looks.
func TestOneOpenRowKeepsASweepFromVerifying(t *testing.T) {
	t.Parallel()
	for kind, verified := range map[verdict.Kind]bool{
		verdict.Stored: true, verdict.Missing: false, verdict.Removed: false,
		verdict.Reused: false, verdict.Unknown: false, verdict.Pending: false,
	} {
		var slice, last Tally
		slice.Add(Verdict{Kind: kind})
		for _, sum := range []Tally{slice.Plus(last), last.Plus(slice)} {
			if got := sum.Summary(time.Now()).VerifiedAt != nil; got != verified {
				t.Errorf("a row of kind %v: verified is %t", kind, got)
			}
		}
	}
}
