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
	suspects    []ledger.Span
	deleted     []uint64 // the stream's deleted sequences when newlyDeleted last listed them
	foundBefore bool     // the last pass found a fault
	localTime   bool     // it may have missed all new rows: see mayBeLocalTime
	// orphans means that the last pass has found messages of this slot without row and receipt, as a rollback leaves
	// them.
	orphans bool
	// unexplained means that two passes in a row have found orphans, or that checkAccounted has found a hole. It holds
	// until a sweep from a snapshot has passed.
	unexplained bool
}

// recent is the pass over the new rows. It compares the rows that were created since the last pass, and those whose
// messages have just been lost (t.suspects).
//
// Unless a row is pending, it then accounts for the sequences of other publishers, and moves the position past the
// rows. In either case it reports the result, and moves the point of the automatic repair on.
func (t *turn) recent(ctx context.Context) error {
	now := t.now
	at, err := awaitWriters(ctx, t.conn, now.moment)
	if err != nil {
		return err
	}
	if t.localTime, err = now.mayBeLocalTime(ctx, ledger.Ledger{Conn: t.conn, Slot: t.Slot.Slot}); err != nil {
		return err
	}
	if err := rowset.PreferIndexes(ctx, t.conn); err != nil {
		return err
	}
	from, moments := passStart(t.position.Moments, at)
	closed := moments[0].At // every row that was written before this time is visible to this pass
	rows := rowset.Slice{From: from.At.Add(-healing.Margin).UnixMicro(), To: at.At.Add(healing.Margin).UnixMicro()}
	rows, tally, err := t.catchUp(ctx, rows, closed)
	if err != nil {
		return err
	}
	spans := append(slices.Clone(t.suspects), ledger.Span{From: rows.From, To: rows.To})
	filter := func(of rowset.Table) string { return now.filter(of, spans, from.Xmin) }
	// learn sets these two for movePoint, while the comparison lasts.
	var accounted uint64
	var slotPassed bool
	learn := func(ctx context.Context, c *reconcile.Comparison) (reconcile.Tally, error) {
		last, err := record(ctx, c, 0) // 0: the pass has not seen every row
		if err != nil {
			return last, err
		}
		all := tally.Plus(last)
		if all.Counts[verdict.Pending] == 0 {
			if err := t.accountRecent(ctx, c, now, &all); err != nil {
				return last, err
			}
		}
		if now.point != nil {
			accounted = c.AccountedAfter(now.point.Sequence)
			slotPassed = c.Unconfirmed == 0
		}
		return last, nil
	}
	last, err := t.run(ctx, t.conn, t.nc, pass{
		began:    now,
		selected: reconcile.Recent(filter, t.position.Sequence, now.view.Index),
		duty:     now.duty,
		progress: t.progress,
		learn:    learn,
	})
	if err != nil {
		return err
	}
	tally = tally.Plus(last)
	t.suspects = nil
	if tally.Counts[verdict.Pending] == 0 {
		t.position.Moments = moments
		t.compared = now.fingerprint()
	}
	if err := t.reportRecent(ctx, &tally, at.At, closed); err != nil {
		return err
	}
	return t.movePoint(ctx, t.conn, now, accounted, slotPassed)
}

// catchUp splits a pass over very many new rows into slices. It compares all but the last, oldest first, and returns
// their tally, and the last slice for the caller to compare. If the stream has had few messages since the last pass, or
// the tables cannot be sliced, it returns rows as they are.
//
// The position's oldest moment follows as far as the rows are settled, so the work outlasts a failure and a change of
// leader. It never passes closed, the time up to which all writers have ended.
func (t *turn) catchUp(
	ctx context.Context, rows rowset.Slice, closed time.Time,
) (last rowset.Slice, tally reconcile.Tally, err error) {
	few := t.now.stream.Observed.LastSeq-t.position.Sequence <= rowset.SliceRows
	if few || !t.now.sliceable() {
		return rows, tally, nil
	}
	walk := rowset.Walk{Rest: rows}
	for {
		last, walk, err = walk.Next(ctx, t.conn, t.now.plainTables(), rowset.SliceRows)
		if err != nil || walk.Done() {
			return last, tally, err
		}
		s, err := t.compareSlice(ctx, last)
		if err != nil {
			return last, tally, err
		}
		tally = tally.Plus(s.Tally)
		oldest := &t.position.Moments[0]
		reached := time.UnixMicro(min(last.To, closed.UnixMicro()))
		settled := tally.Summary(reached).VerifiedAt != nil
		if settled && reached.After(oldest.At) {
			oldest.At = reached
			if err := t.savePosition(ctx, t.conn); err != nil {
				return last, tally, err
			}
		}
	}
}

// reportRecent reports the tally of a pass over the new rows, which began at the time at, and has seen all rows that
// were written before closed. A first fault, or a parked row that is now settled, also counts as a sign of trouble,
// which makes a sweep due.
func (t *turn) reportRecent(ctx context.Context, tally *reconcile.Tally, at, closed time.Time) error {
	found := tally.Summary(at)
	previous := t.summary.Load()
	// Older rows may have the same fault, and only a sweep can shorten the parked list.
	firstFault := found.Faulty() && !t.foundBefore
	unparked := tally.Unparked > 0 && !t.position.sweepDue()
	if firstFault || unparked {
		t.noteSign("a new row is missing, unknown or no longer parked")
	}
	t.foundBefore = found.Faulty()
	t.position.SinceSweep = t.position.SinceSweep.atLeast(faults{found.Missing, found.Unknown})
	// A row that was written after closed may not have been visible yet, so a clean pass verifies only up to there.
	if found.VerifiedAt != nil && t.vouches(t.now) {
		found.VerifiedAt = new(closed.UTC())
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
	awaitsSweep := a.position.sweepDue() && a.SweepRate >= 0
	return now.searchable() && !a.localTime && !awaitsSweep
}

// filter returns the SQL condition by which a pass finds the new rows of a table. In a large table with an index it
// selects some spans of created_at. In a small table it selects the transactions from xmin on, and so also finds rows
// that are backdated. In a large table without an index, or a table that the check has not seen, it selects nothing.
func (f *facts) filter(of rowset.Table, spans []ledger.Span, xmin uint64) string {
	i := slices.IndexFunc(f.tables, func(t table) bool { return t.Catalog.OID == of.Catalog.OID })
	var conditions []string
	switch {
	case i < 0:
	case f.tables[i].small():
		h := f.horizon()
		h.Xmin = xmin
		return h.Unverified(of)
	case f.tables[i].indexed:
		for _, s := range spans {
			conditions = append(conditions, of.CreatedIn(s))
		}
		return strings.Join(conditions, " OR ")
	}
	return "false"
}

// accountRecent records in the ledger that the sequences since the last pass which have no receipt were taken by other
// publishers, and moves the position past them. Otherwise they would be holes once their messages are gone, and make
// missing rows unknown.
//
// It reads those sequences first. If one has a message of this slot, an orphan, it records nothing and leaves the
// position. Orphans in two passes in a row set a.unexplained, which calls for a sweep from a snapshot.
func (a *Auditor) accountRecent(
	ctx context.Context, c *reconcile.Comparison, now *facts, tally *reconcile.Tally,
) error {
	recent := ledger.Range{First: a.position.Sequence + 1, Last: now.stream.Observed.LastSeq}
	if open := c.Unaccounted(recent); now.hasLedger && !open.Empty() {
		found, err := c.ReadUnaccounted(ctx, open)
		if found.Orphans && a.orphans { // the first time, a publisher may be about to write their receipts
			a.unexplained = true
		}
		a.orphans = found.Orphans
		if found.Orphans || err != nil {
			return err
		}
		// After a sign of trouble, a message that is gone may have been this slot's. The sweep then closes that hole.
		summary := tally.Summary(now.At)
		troubled := a.position.sweepDue() || summary.Faulty()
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
	a.orphans = false
	return nil
}

// Bounds of the search for messages that were deleted from the middle of the stream. The sweep finds the others.
const (
	mostDeleted  = 20_000
	mostSuspects = 32
)

// findSuspects looks up the receipts of the messages that the stream has newly lost, and adds the spans of their rows'
// created_at to a.suspects. The next pass compares those rows too, and so reports them without waiting for the sweep.
func (a *Auditor) findSuspects(ctx context.Context, conn *pgx.Conn, nc *nats.Conn, now *facts) error {
	history := now.header.History(ledger.IDOf(now.stream.Observed.Created))
	var gone []ledger.Loss
	// The recorder may have found a loss before the check did, so the new losses are those that the last check's header
	// did not have.
	if now.header.Unrepaired {
		gone = slices.DeleteFunc(slices.Clone(history.Losses), func(l ledger.Loss) bool {
			return slices.Contains(a.last.header.History(history.Stream).Losses, l)
		})
	}
	deleted, err := a.newlyDeleted(ctx, nc, now)
	if err != nil {
		return err
	}
	gone = append(gone, deleted...)

	// Receipts.Last skips the receipts that a loss voids, but here those are the ones to find.
	history.Losses = nil
	receipts := ledger.Receipts{
		Ledger: ledger.Ledger{Conn: conn, Slot: a.Slot.Slot}, Index: now.view.Index, History: history,
	}
	// This takes only the newest losses, and the last receipt of each. The sweep finds the other rows.
	for _, loss := range gone[max(0, len(gone)-mostSuspects):] {
		receipts.Through = loss.Chunk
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
