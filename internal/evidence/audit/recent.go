package audit

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/healing"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/stream"
)

// recentState is the part of a term that concerns the passes over the new rows.
type recentState struct {
	// suspects has the created_at of the rows whose messages were lost. findSuspects adds them, and the next pass
	// compares and clears them.
	suspects       []ledger.Span
	deleted        []uint64 // the stream's deleted sequences when newlyDeleted last listed them
	lastPassFaulty bool     // the last pass found a fault
	localTime      bool     // it may have missed all new rows: see mayBeLocalTime
	// lastPassOrphans means that the last pass has found messages of this slot without row and receipt, as a rollback
	// leaves them.
	lastPassOrphans bool
	// snapshotDue means that two passes in a row have found orphans, or that checkAccounted has found a hole. It holds
	// until a sweep from a snapshot has passed.
	snapshotDue bool
}

// recent is the pass over the new rows. It compares the rows that were created since the last pass, and those whose
// messages have just been lost (t.suspects).
//
// Unless a row is pending, it then moves the position past the rows. It reports the result, and moves or withdraws the
// point of the automatic repair, if there is one.
func (t *turn) recent(ctx context.Context) error {
	end, err := t.prepareRecent(ctx)
	if err != nil {
		return err
	}
	start, nextMoments := passStart(t.position.Moments, end)
	visibleBefore := nextMoments[0].At // every row that was written before this time is visible to this pass
	rows := rowset.Slice{From: start.At.Add(-healing.Margin).UnixMicro(), To: end.At.Add(healing.Margin).UnixMicro()}
	lastSlice, earlierSlices, err := t.catchUp(ctx, rows, visibleBefore)
	if err != nil {
		return err
	}
	result, err := t.compareRecent(ctx, t.selectRecent(lastSlice, start.Xmin), earlierSlices)
	if err != nil {
		return err
	}
	t.suspects = nil
	if result.tally.Counts[verdict.Pending] == 0 {
		t.position.Moments = nextMoments
		if !t.orphansInDoubt() { // they need a second pass, even if nothing changes
			t.settledFingerprint = t.now.fingerprint()
		}
	}
	if err := t.reportRecent(ctx, &result.tally, end.At, visibleBefore); err != nil {
		return err
	}
	return t.movePoint(ctx, t.conn, t.now, result.accountedThrough, result.slotPassed)
}

// prepareRecent returns the moment up to which a pass over the new rows reads. It also sets t.localTime, and makes the
// connection prefer indexes.
func (t *turn) prepareRecent(ctx context.Context) (end moment, err error) {
	if end, err = awaitWriters(ctx, t.conn, t.now.moment); err != nil {
		return end, err
	}
	if t.localTime, err = t.now.mayBeLocalTime(ctx, ledger.Ledger{Conn: t.conn, Slot: t.Slot.Slot}); err != nil {
		return end, err
	}
	return end, rowset.PreferIndexes(ctx, t.conn)
}

// selectRecent selects the rows of a slice and the suspects, or in a small table the transactions from xmin on.
func (t *turn) selectRecent(rows rowset.Slice, xmin uint64) reconcile.Selection {
	spans := append(slices.Clone(t.suspects), ledger.Span{From: rows.From, To: rows.To})
	filter := func(of rowset.Table) string { return t.now.filter(of, spans, xmin) }
	return reconcile.Recent(filter, t.position.Sequence, t.now.view.Index)
}

// recentResult is what a pass over the new rows has found.
type recentResult struct {
	tally reconcile.Tally // of all its slices

	// These are for movePoint, and zero if there is no point.
	accountedThrough uint64 // the ledger has no hole from the point up to this sequence
	slotPassed       bool   // the relay has passed every compared row's commit, perhaps without confirming it
}

// compareRecent runs and records the last comparison of a pass over the new rows. earlier is the tally of the slices
// before it. If no row of the whole pass is pending, it also accounts for the sequences of other publishers.
func (t *turn) compareRecent(
	ctx context.Context, selected reconcile.Selection, earlier reconcile.Tally,
) (result recentResult, err error) {
	p := pass{began: t.now, selected: selected, duty: t.now.duty, progress: t.progress}
	p.learn = func(ctx context.Context, c *reconcile.Comparison) (reconcile.Tally, error) {
		tally, err := record(ctx, c, notAllRows)
		if err != nil {
			return tally, err
		}
		if whole := earlier.Plus(tally); whole.Counts[verdict.Pending] == 0 {
			if err := t.accountRecent(ctx, c, t.now, &whole); err != nil {
				return tally, err
			}
		}
		if point := t.now.point; point != nil {
			result.accountedThrough = c.AccountedAfter(point.Sequence)
			result.slotPassed = c.Unconfirmed == 0
		}
		return tally, nil
	}
	tally, err := t.run(ctx, t.conn, t.nc, p)
	result.tally = earlier.Plus(tally)
	return result, err
}

// catchUp splits a pass over very many new rows into slices. It compares all but the last, oldest first, and returns
// their tally, and the last slice for the caller to compare. If the stream has had few messages since the last pass, or
// the tables cannot be sliced, it returns rows as they are.
//
// The position follows as far as the rows are settled, so the work outlasts a failure and a change of leader. It never
// passes visibleBefore, the time up to which all writers have ended.
func (t *turn) catchUp(
	ctx context.Context, rows rowset.Slice, visibleBefore time.Time,
) (slice rowset.Slice, tally reconcile.Tally, err error) {
	newMessages := t.now.stream.Observed.LastSeq - t.position.Sequence
	if newMessages <= rowset.SliceRows || !t.now.sliceable() {
		return rows, tally, nil
	}
	walk := rowset.Walk{Rest: rows}
	for {
		slice, walk, err = walk.Next(ctx, t.conn, t.now.plainTables(), rowset.SliceRows)
		if err != nil || walk.Done() {
			return slice, tally, err
		}
		result, err := t.compareSlice(ctx, slice)
		if err != nil {
			return slice, tally, err
		}
		tally = tally.Plus(result.Tally)
		reached := time.UnixMicro(min(slice.To, visibleBefore.UnixMicro()))
		if allSettled := tally.Summary(reached).VerifiedAt != nil; allSettled {
			if err := t.saveCheckedBefore(ctx, reached); err != nil {
				return slice, tally, err
			}
		}
	}
}

// saveCheckedBefore stores in the position that every row written before a time is checked, unless it says so already.
func (t *turn) saveCheckedBefore(ctx context.Context, at time.Time) error {
	oldest := &t.position.Moments[0]
	if !at.After(oldest.At) {
		return nil
	}
	oldest.At = at
	return t.savePosition(ctx, t.conn)
}

// reportRecent reports the tally of a pass over the new rows, which began at the time at, and has seen all rows that
// were written before visibleBefore. A first fault, or a parked row that is now settled, also counts as a sign of
// trouble, which makes a sweep due.
func (t *turn) reportRecent(ctx context.Context, tally *reconcile.Tally, at, visibleBefore time.Time) error {
	found := tally.Summary(at)
	previous := t.summary.Load()
	// Older rows may have the same fault, and only a sweep can shorten the parked list.
	firstFault := found.Faulty() && !t.lastPassFaulty
	unparked := tally.Unparked > 0 && !t.position.hasUnsweptSign()
	if firstFault || unparked {
		t.noteSign("a new row is missing, unknown or no longer parked")
	}
	t.lastPassFaulty = found.Faulty()
	t.position.SinceSweep = t.position.SinceSweep.atLeast(faults{found.Missing, found.Unknown})
	// A row that was written after visibleBefore may not have been visible yet, so a clean pass verifies only up to
	// that time.
	if found.VerifiedAt != nil && t.vouches(t.now) {
		found.VerifiedAt = new(visibleBefore.UTC())
	} else {
		found.VerifiedAt = nil
	}
	found.Partial = true
	found.SweptAt = previous.Swept()
	return t.report(ctx, t.conn, t.now, diagnosis.Latest(previous, &found))
}

// vouches reports whether a clean pass over the new rows extends the time up to which all rows are verified. After a
// sign of trouble the older rows are in question, until the sweep has seen them or the operator has turned it off.
func (a *Auditor) vouches(now *facts) bool {
	awaitsSweep := a.position.hasUnsweptSign() && a.SweepRate >= 0
	return now.searchable() && !a.localTime && !awaitsSweep
}

// filter returns the SQL condition by which a pass finds the new rows of a table. In a large table with an index it
// selects some spans of created_at. In a small table it selects the transactions from xmin on, and so also finds rows
// that are backdated. In a large table without an index, or a table that the check has not seen, it selects nothing.
func (f *facts) filter(of rowset.Table, spans []ledger.Span, xmin uint64) string {
	i := slices.IndexFunc(f.tables, func(t table) bool { return t.Catalog.OID == of.Catalog.OID })
	if i < 0 {
		return "false"
	}
	if f.tables[i].small() {
		h := f.horizon()
		h.Xmin = xmin
		return h.Unverified(of)
	}
	if !f.tables[i].indexed {
		return "false"
	}
	var conditions []string
	for _, s := range spans {
		conditions = append(conditions, of.CreatedIn(s))
	}
	return strings.Join(conditions, " OR ")
}

// accountRecent records in the ledger that the sequences since the last pass which have no receipt were taken by other
// publishers, and moves the position past them. Otherwise they would be holes once their messages are gone, and make
// missing rows unknown.
//
// It reads those sequences first. If one has a message of this slot, an orphan, it records nothing and leaves the
// position.
func (a *Auditor) accountRecent(
	ctx context.Context, c *reconcile.Comparison, now *facts, tally *reconcile.Tally,
) error {
	recent := ledger.Range{First: a.position.Sequence + 1, Last: now.stream.Observed.LastSeq}
	if open := c.Unaccounted(recent); now.hasLedger && !open.Empty() {
		found, err := c.ReadUnaccounted(ctx, open)
		a.noteOrphans(found.Orphans)
		if found.Orphans || err != nil {
			return err
		}
		// After a sign of trouble, a message that is gone may have been this slot's. The sweep then closes that hole.
		summary := tally.Summary(now.At)
		troubled := a.position.hasUnsweptSign() || summary.Faulty()
		mayBeOwn := found.Holes && troubled
		if !mayBeOwn {
			// This accounts for all of recent, and not only for open. The ranges of successive passes then adjoin, and
			// become one placeholder when the receipts between them expire.
			if err := c.Account(ctx, recent); err != nil {
				return err
			}
		}
	}
	a.position.accountThrough(recent.Last)
	a.lastPassOrphans = false
	return nil
}

// noteOrphans notes whether a pass has found orphans. The first time, a publisher may be about to write their receipts.
// Orphans in two passes in a row call for a sweep from a snapshot.
func (a *Auditor) noteOrphans(found bool) {
	if found && a.orphansInDoubt() {
		a.stopSweep() // only the sweep from a snapshot reports a rollback, and a throttled scan could keep it waiting for hours
		a.snapshotDue = true
	}
	a.lastPassOrphans = found
}

// orphansInDoubt reports whether one pass has found orphans, and the next must confirm them.
func (a *Auditor) orphansInDoubt() bool { return a.lastPassOrphans && !a.snapshotDue }

// Bounds of the search for messages that were deleted from the middle of the stream. The sweep finds the others.
const (
	mostDeleted  = 20_000
	mostSuspects = 32
)

// findSuspects looks up the receipts of the messages that the stream has newly lost, and adds the spans of their rows'
// created_at to a.suspects. The next pass compares those rows too, and so reports them without waiting for the sweep.
func (a *Auditor) findSuspects(ctx context.Context, conn *pgx.Conn, nc *nats.Conn, now *facts) error {
	history := now.header.History(ledger.IDOf(now.stream.Observed.Created))
	var losses []ledger.Loss
	if now.header.Unrepaired { // otherwise no row depends on any of the header's losses
		losses = a.lossesSinceLastCheck(&history)
	}
	deleted, err := a.newlyDeleted(ctx, nc, now)
	if err != nil {
		return err
	}
	losses = append(losses, deleted...)

	// Receipts.Last skips the receipts that a loss voids, but here those are the ones to find.
	history.Losses = nil
	receipts := ledger.Receipts{
		Ledger: ledger.Ledger{Conn: conn, Slot: a.Slot.Slot}, Index: now.view.Index, History: history,
	}
	// This takes only the newest losses, and the last receipt of each. The sweep finds the other rows.
	for _, loss := range losses[max(0, len(losses)-mostSuspects):] {
		receipts.Through = loss.Chunk // the newest chunk to search; a deleted message has 0, which means all
		found, err := receipts.Last(ctx, loss.Range)
		if err != nil {
			return err
		}
		if found.Sequence != 0 && len(a.suspects) < mostSuspects {
			a.suspects = append(a.suspects, found.Around())
		}
	}
	return nil
}

// lossesSinceLastCheck returns the losses of a stream that the last check's header did not have. The recorder may have
// found them before this check did.
func (a *Auditor) lossesSinceLastCheck(history *ledger.StreamHistory) []ledger.Loss {
	return slices.DeleteFunc(slices.Clone(history.Losses), func(l ledger.Loss) bool {
		return slices.Contains(a.last.header.History(history.Stream).Losses, l)
	})
}

// newlyDeleted returns the messages that were deleted from the middle of the stream since its last listing, which it
// keeps in a.deleted. It lists them only if their number has grown, and leaves more than mostDeleted to the sweep.
func (a *Auditor) newlyDeleted(ctx context.Context, nc *nats.Conn, now *facts) ([]ledger.Loss, error) {
	o := now.stream.Observed
	if !now.deletedMessages() || o.Deleted() > mostDeleted {
		return nil, nil
	}
	reader := &stream.Reader{Conn: nc, Domain: a.NATS.JSDomain, Stream: o.State}
	deleted, err := reader.Deleted(ctx)
	if err != nil && !errors.Is(err, stream.ErrNoPermission) {
		return nil, err
	}
	var gone []ledger.Loss
	for _, sequence := range deleted {
		if _, known := slices.BinarySearch(a.deleted, sequence); !known {
			gone = append(gone, ledger.Loss{Range: ledger.Range{First: sequence, Last: sequence}})
		}
	}
	a.deleted = deleted
	return gone, nil
}
