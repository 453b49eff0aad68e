package audit

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/postgres/state"
)

const (
	sliceSeconds = 10              // a slice has about the rows of so many seconds
	usualRow     = 1000            // bytes, for that estimate
	slicesTime   = 5 * time.Second // after which a turn begins no further slice
	// mostRereads bounds the slices that may read the whole ledger, as each does that has a fault. Beyond that, one
	// scan is cheaper.
	mostRereads = 8
)

// Progress is how far a sweep in slices has come. It is stored with the position, so a new leader continues it.
//
// Such a sweep never sees all rows together. So it neither lets a segment of the ledger expire, nor calls a parked row
// lost, nor closes a hole: see slicesSuffice.
type Progress struct {
	Origin origin      `json:"origin"`
	Walk   rowset.Walk `json:"walk"`

	Rows     uint64 `json:"rows"`
	OfRows   uint64 `json:"of_rows,omitempty"` // an estimate at the start; 0: none
	Blocks   int64  `json:"blocks"`
	OfBlocks int64  `json:"of_blocks"` // the tables' size at the start
	Rereads  int    `json:"rereads,omitempty"`
	Found    faults `json:"found,omitzero"`
}

// LoadProgress returns the stored progress, nil unless a sweep in slices is under way.
func LoadProgress(ctx context.Context, conn *pgx.Conn, slot string) (*Progress, error) {
	r, err := positionSection().Load(ctx, conn, slot)
	if r.Restored { // a dump has brought this progress back, so it may be stale
		r.Value.Sweep = nil
	}
	if errors.Is(err, state.ErrUnavailable) {
		err = nil
	}
	return r.Value.Sweep, err
}

// Percent estimates how much is done. Blocks serve only where the rows are not known: a sweep skips those that
// retention has emptied, and reads those of scattered rows again for each slice.
func (p *Progress) Percent() int {
	if p.OfRows > 0 {
		return int(min(99, 100*p.Rows/p.OfRows))
	}
	return int(min(99, 100*p.Blocks/max(p.OfBlocks, 1)))
}

// sliceable reports whether the rows can be compared in slices: there is a ledger, the tables are not small, and each
// has an index on created_at.
func (f *facts) sliceable() bool {
	return f.hasLedger && !f.small() && !slices.ContainsFunc(f.tables, func(t table) bool { return !t.indexed })
}

// slicesSuffice reports whether nothing needs a comparison of all rows at once. Only that can close holes, shorten the
// parked list, show that no row depends on a loss of the stream, or find a segment unneeded that no index can release.
func (a *Auditor) slicesSuffice(now *facts) bool {
	needsAllRows := a.needsSnapshot(now) || now.parked || now.header.Unrepaired || now.expiryNeedsSweeps()
	return now.sliceable() && !needsAllRows
}

// dropUnfitSlices abandons a sweep in slices that cannot go on. Whatever made it due still holds, so another one
// begins.
func (a *Auditor) dropUnfitSlices(now *facts) {
	p := a.position.Sweep
	if p == nil || a.sweep != nil {
		return
	}
	off := a.Every < 0 || a.SweepRate < 0
	// The faults that the slices have counted are outdated if a repair has compared all rows since the sweep began.
	outdatedCounts := p.Found.any() && a.summary.Load().Swept().After(p.Origin.At)
	if off || outdatedCounts || !a.slicesSuffice(now) {
		a.position.dropSlices()
	}
}

// sweepSlices continues a sweep in slices, as far as its rate allows by now. After the last slice it starts the sweep's
// final step in the background, with the context term. If too many slices have had to read the whole ledger, it starts
// a sweep of all rows there instead.
func (t *turn) sweepSlices(ctx, term context.Context) error {
	p := t.position.Sweep
	if p == nil || t.sweep != nil || time.Now().Before(t.sweepRetry) {
		return nil
	}
	began := time.Now()
	// Each slice moves sliceDue on by its reading time. It may lag by at most one pause between turns, so that a long
	// time without slices is not made up for by a burst.
	if earliest := began.Add(-DefaultEvery); t.sliceDue.Before(earliest) {
		t.sliceDue = earliest
	}
	mayBeginSlice := func() bool { return !time.Now().Before(t.sliceDue) && time.Since(began) < slicesTime }
	for !p.Walk.Done() && mayBeginSlice() {
		if p.Rereads > mostRereads { // one scan of all rows is cheaper
			t.position.dropSlices()
			t.startSweep(term, t.beginSweep(t.now))
			return nil
		}
		pending, err := t.sweepSlice(ctx, p)
		t.noteSweepFailure(err, t.now)
		if pending || err != nil {
			return err
		}
	}
	if p.Walk.Done() {
		t.startSweep(term, t.endOfSlices(t.now))
	}
	return nil
}

// sweepSlice compares the next slice of a sweep, adds the result to p, and reports a fault at once. It also postpones
// the following slice by the time that the blocks of this one take at the sweep's rate. If a row is pending, p stays as
// it is, so a later turn repeats the slice.
func (t *turn) sweepSlice(ctx context.Context, p *Progress) (pending bool, err error) {
	if err := rowset.PreferIndexes(ctx, t.conn); err != nil {
		return false, err
	}
	// As many rows of the usual size as the rate allows in sliceSeconds.
	rows := min(rowset.SliceRows, t.SweepRate/(usualRow/sliceSeconds))
	slice, rest, err := p.Walk.Next(ctx, t.conn, t.now.plainTables(), int(rows))
	if err != nil {
		return false, err
	}
	s, err := t.compareSlice(ctx, slice)
	t.sliceDue = t.sliceDue.Add(readingTime(s.blocks, t.SweepRate))
	pending = s.Counts[verdict.Pending] > 0
	if pending || err != nil {
		return pending, err
	}
	found := s.Summary(t.now.At)
	p.Walk = rest
	p.count(&s, &found)
	if !found.Faulty() {
		return false, nil
	}
	return false, t.reportSlices(ctx, &found, p.Found)
}

// count adds a slice and the faults that it has found to the progress.
func (p *Progress) count(s *sliced, found *diagnosis.Summary) {
	p.Rows += s.rows
	p.Blocks += s.blocks
	p.Found.Missing += found.Missing
	p.Found.Unknown += found.Unknown
	if s.wholeLedger {
		p.Rereads++
	}
}

// reportSlices reports the summary of the latest slice, after giving it the counts of all slices so far.
func (t *turn) reportSlices(ctx context.Context, latest *diagnosis.Summary, soFar faults) error {
	previous := t.summary.Load()
	latest.Missing = soFar.Missing
	latest.Unknown = soFar.Unknown
	latest.Partial = true
	latest.SweptAt = previous.Swept()
	return t.report(ctx, t.conn, t.now, diagnosis.Latest(previous, latest))
}

// endOfSlices returns the last step of a sweep in slices. It compares no row, and reads the whole ledger for its holes.
func (a *Auditor) endOfSlices(now *facts) *sweep {
	p := a.position.Sweep
	return &sweep{start: *now, origin: p.Origin, afterSlices: true, found: p.Found}
}
