package audit

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/slot"
)

const (
	pieceSeconds = 5         // a piece has the blocks of so many seconds
	mostPiece    = 4096      // blocks
	longestRetry = time.Hour // a failed sweep is repeated after ten times its duration, or this
)

// sweepState is the part of a term that concerns sweeps.
type sweepState struct {
	sweep        *sweep          // that runs in the background, until a turn collects or stops it; else nil
	sliceDue     time.Time       // when the sweep's rate allows the next slice
	sweepRetry   time.Time       // after a failed sweep, neither a sweep nor a slice begins before this time
	failedSweeps int             // in a row
	lost         int             // parked events without a row, as tidyParked last counted them
	restarts     rowset.Restarts // since the last sweep that did not give way
}

// origin is what a sweep keeps of its start.
type origin struct {
	At      time.Time         `json:"at"`
	Horizon reconcile.Horizon `json:"horizon"`
	Signs   int               `json:"signs"` // of trouble, by then
	Duty    Duty              `json:"duty,omitempty"`
}

// sweep is one comparison of all rows, or the last step of a sweep in slices. That of a large table runs beside the
// passes over the new rows.
type sweep struct {
	origin
	start         facts // the check that it follows
	logsRollbacks bool  // even without a snapshot; a comparison from a snapshot always logs them
	// needsSnapshot means that the rows are read at full speed from one snapshot. Only that can begin the ledger or
	// close its holes.
	needsSnapshot bool
	allReceipted  ledger.Range // the sequences in which every receipt is known to be written

	afterSlices bool   // it is the last step of a sweep in slices, which have compared the rows
	found       faults // by the slices

	// These lend it connections: those of the turn for a small table, and new ones in the background.
	withPostgres func(context.Context, func(context.Context, *pgx.Conn) error) error
	withNATS     func(context.Context, func(context.Context, *nats.Conn) error) error
	progress     rowset.Progress // of the turn that waits for it; nil in the background

	counted time.Duration // the pauses between the turns while it ran in the background; only turns use it

	// cancel and done are nil unless it runs in the background. The fields after them are its result, which a turn may
	// read once done is closed.
	cancel context.CancelFunc
	done   chan struct{}
	tally  reconcile.Tally
	point  reconcile.Point // as far as the ledger shows it
	err    error
}

// sweepDue reports whether a sweep must begin now. None does while another is under way, in the background or in
// slices, or during the pause after a failed one. Otherwise occasion.due decides.
func (a *Auditor) sweepDue(now *facts) bool {
	if a.sweep != nil || a.position.Sweep != nil || time.Now().Before(a.sweepRetry) {
		return false
	}
	latest := a.summary.Load()
	return occasion{
		since:    now.At.Sub(latest.Swept()),
		holes:    a.needsSnapshot(now),
		barred:   a.SweepRate < 0 && !now.small(),
		auditOff: a.Every < 0,
		unprobed: now.expiryNeedsSweeps(),
		cheap:    now.readWhole(),
		changed:  now.fingerprint() != a.settledFingerprint || now.awaitsSecondSweep(),
		sign:     a.position.hasUnsweptSign(),
		faulty:   latest.Faulty(),
	}.due()
}

// needsSnapshot reports whether the ledger has yet to begin, or has holes. It cannot begin without all tables, and
// every turn would read the others in vain.
func (a *Auditor) needsSnapshot(now *facts) bool {
	mayBegin := now.hasLedger && now.header.UnrecordedThrough != 0 && !now.unlisted
	return mayBegin || a.snapshotDue
}

// beginSweep returns a sweep that compares all rows at once, for the caller to run. It resets the position's count of
// the faults since the last sweep, which this one will count again.
func (a *Auditor) beginSweep(now *facts) *sweep {
	s := &sweep{
		origin: a.position.beginSweep(now), start: *now,
		// Without the ledger nothing keeps rolled-back events from being logged twice, so they are logged only after a
		// sign of trouble.
		logsRollbacks: !now.hasLedger && a.position.hasUnsweptSign(),
		needsSnapshot: a.needsSnapshot(now),
	}
	// A dropped receipt is a sign of trouble. So without a sign, the sequences since the last pass lack no receipt.
	if !a.position.hasUnsweptSign() {
		s.allReceipted = ledger.Range{First: a.position.Sequence + 1, Last: now.stream.Observed.LastSeq}
	}
	return s
}

// sweepSmall sweeps a small table on the connections of the turn, which saves two logins for each pass.
func (t *turn) sweepSmall(ctx context.Context) *sweep {
	s := t.beginSweep(t.now)
	s.progress = t.progress
	s.withPostgres = func(ctx context.Context, do func(context.Context, *pgx.Conn) error) error { return do(ctx, t.conn) }
	s.withNATS = func(ctx context.Context, do func(context.Context, *nats.Conn) error) error { return do(ctx, t.nc) }
	t.runSweep(ctx, s)
	return s
}

// startSweep runs the sweep of a large table in a goroutine, on connections of its own. It keeps it in a.sweep until a
// later turn collects or stops it.
func (a *Auditor) startSweep(ctx context.Context, s *sweep) {
	s.withPostgres = servers.KeptAlive(a.Config).WithPostgres
	s.withNATS = a.WithNATS
	s.done = make(chan struct{})
	ctx, s.cancel = context.WithCancel(ctx)
	a.sweep = s
	go func() {
		defer close(s.done)
		defer s.cancel()
		a.runSweep(ctx, s)
	}()
}

// runSweep runs a sweep in up to two comparisons, and leaves the result in s.
//
// The first has no snapshot. It scans the rows, or only searches the ledger for holes if slices have compared the rows
// already. The second reads all rows from one snapshot, and runs only if s.needsSnapshot is set: from the start, which
// skips the first, or by the first (see examineHoles).
func (a *Auditor) runSweep(ctx context.Context, s *sweep) {
	if !s.needsSnapshot {
		if s.afterSlices {
			s.err = a.compareAll(ctx, s, reconcile.Accounts())
		} else {
			s.err = a.scanAndCompare(ctx, s)
		}
		if s.start.unlisted { // without all tables, a snapshot could close no hole
			s.needsSnapshot = false
		}
	}
	if s.needsSnapshot && s.err == nil {
		s.found = faults{} // the snapshot counts the faults of the slices again
		s.err = a.compareAll(ctx, s, reconcile.Sweep(nil))
	}
}

// stopSweep abandons what runs in the background. The progress of a sweep in slices stays.
func (a *Auditor) stopSweep() {
	if a.sweep != nil {
		a.sweep.cancel()
		<-a.sweep.done
		a.sweep = nil
	}
}

// scanAndCompare reads all rows piece by piece at the sweep's rate, and then compares them. It holds no connection
// while it pauses, which can be for hours in all.
func (a *Auditor) scanAndCompare(ctx context.Context, s *sweep) error {
	var scan *rowset.Scan
	defer func() { scan.Close() }()
	piece, rate := a.scanPace(&s.start)
	// The first piece has a pause before it too, so a sweep is never ahead of its rate.
	for read := piece; scan == nil || !scan.Done(); {
		if err := servers.Pause(ctx, readingTime(read, rate)); err != nil {
			return err
		}
		err := watched(ctx, stalledAfter, func(ctx context.Context, _ func()) error {
			return s.withPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) (err error) {
				if scan == nil {
					if scan, err = rowset.NewScan(ctx, conn, s.start.plainTables()); err != nil {
						return err
					}
				}
				read, err = scan.Next(ctx, conn, piece)
				return err
			})
		})
		if err != nil {
			return err
		}
	}
	return a.compareAll(ctx, s, reconcile.Sweep(scan))
}

// scanPace returns the blocks of one piece of a scan, and the bytes that it may read in a second. A small table is read
// in one piece, without a pause.
func (a *Auditor) scanPace(start *facts) (piece, rate int64) {
	if start.small() {
		return mostPiece, math.MaxInt64
	}
	piece = min(max(1, a.SweepRate*pieceSeconds/rowset.BlockBytes), mostPiece)
	return piece, max(a.SweepRate, 1)
}

// readingTime returns how long blocks take at a rate in bytes a second.
func readingTime(blocks, rate int64) time.Duration {
	return time.Duration(float64(blocks*rowset.BlockBytes) / float64(rate) * float64(time.Second))
}

// compareAll runs one comparison of a sweep, which reads the whole ledger, and leaves its tally and its point in s. It
// sets s.needsSnapshot if a comparison from a snapshot must follow. It is cancelled if it makes no progress for
// stalledAfter.
func (a *Auditor) compareAll(ctx context.Context, s *sweep, selected reconcile.Selection) error {
	return watched(ctx, stalledAfter, func(ctx context.Context, alive func()) error {
		p := pass{began: &s.start, selected: selected, duty: s.Duty, progress: s.progressOf(ctx, &selected, alive)}
		return s.connected(ctx, func(ctx context.Context, conn *pgx.Conn, nc *nats.Conn) (err error) {
			p.learn = func(ctx context.Context, c *reconcile.Comparison) (reconcile.Tally, error) {
				err := a.conclude(ctx, conn, c, s)
				s.point = c.Point()
				return s.tally, err
			}
			s.tally, err = a.run(ctx, conn, nc, p)
			return err
		})
	})
}

// progressOf returns what a comparison of the sweep calls between its steps, which also calls alive. The comparison of
// a large table rests there, unless it holds a snapshot.
func (s *sweep) progressOf(ctx context.Context, selected *reconcile.Selection, alive func()) rowset.Progress {
	if !selected.Consistent() && !s.start.small() {
		return resting(ctx, alive)
	}
	return func(step string, done, of uint64) {
		alive()
		s.progress.Report(step, done, of)
	}
}

// connected calls do with the sweep's connections to both servers.
func (s *sweep) connected(ctx context.Context, do func(context.Context, *pgx.Conn, *nats.Conn) error) error {
	return s.withNATS(ctx, func(ctx context.Context, nc *nats.Conn) error {
		return s.withPostgres(ctx, func(ctx context.Context, conn *pgx.Conn) error { return do(ctx, conn, nc) })
	})
}

// conclude records a sweep's comparison, and leaves its counts in s. After a comparison without a snapshot it also
// decides whether one from a snapshot must follow.
func (a *Auditor) conclude(ctx context.Context, conn *pgx.Conn, c *reconcile.Comparison, s *sweep) error {
	if c.Selection.Consistent() || s.logsRollbacks {
		if err := c.LogRollbacks(ctx, a.Log); err != nil {
			return err
		}
	}
	detaching, err := s.start.detaching(ctx, conn)
	if err != nil {
		return err
	}
	xmin := s.start.Xmin
	if s.start.partial || detaching || !c.Complete() {
		xmin = notAllRows
	}
	s.tally, err = record(ctx, c, xmin)
	if err != nil {
		return err
	}
	if c.Selection.Consistent() || !c.HasLedger() {
		return nil
	}
	return s.examineHoles(ctx, c)
}

// examineHoles follows a comparison without a snapshot. It accounts for the sequences that other publishers have
// taken. It sets s.needsSnapshot instead if the ledger lacks its baseline, if a message of this slot has no receipt, or
// if a hole may hide one of this slot's events. While a row is pending, it checks only the baseline.
func (s *sweep) examineHoles(ctx context.Context, c *reconcile.Comparison) error {
	open := c.Unaccounted(ledger.Range{First: 1, Last: s.Horizon.Sequence})
	s.needsSnapshot = c.LacksBaseline()
	if s.needsSnapshot || open.Empty() || s.tally.Counts[verdict.Pending] > 0 {
		return nil
	}
	found, err := c.ReadUnaccounted(ctx, open)
	// A message that is gone may have been this slot's, unless all receipts of that range are known to be written.
	mayBeOwn := found.Holes && !s.allReceipted.Has(open.First)
	s.needsSnapshot = found.Orphans || mayBeOwn
	if s.needsSnapshot || err != nil {
		return err
	}
	return c.Account(ctx, open) // the messages of other publishers
}

// noteSweepFailure counts the failures in a row, of whole sweeps or of slices, and sets sweepsFail while they persist.
// A nil err resets the count. Neither losing the slot nor giving way to a migration is a failure. of is the check that
// the sweep follows.
func (a *Auditor) noteSweepFailure(err error, of *facts) {
	if errors.Is(err, errNotHeld) || rowset.GaveWay(err) {
		return
	}
	if err == nil {
		a.failedSweeps = 0
	} else {
		a.failedSweeps++
	}
	// A small table's sweep is its only pass, so its failures show as an overdue audit instead.
	a.sweepsFail.Store(a.failedSweeps >= persistent && !of.small())
}

// finishSweep acts on a sweep that has ended. One that has given way to a migration begins again at the next turn, and
// one that has failed after a pause. Of any other it reports the counts. If no row is pending, it also moves the
// position on, and if none is missing or unknown either, it stores the sweep's horizon.
func (a *Auditor) finishSweep(ctx context.Context, conn *pgx.Conn, now *facts, s *sweep) error {
	a.session.view = nil // the sweep has revised segments
	a.noteSweepFailure(s.err, &s.start)
	if gaveWay, is := errors.AsType[*rowset.GaveWayError](s.err); is { // the next turn begins it again
		a.noteRestart(ctx, conn, s, gaveWay)
		return s.err
	}
	a.restarts = rowset.Restarts{}
	if s.err != nil {
		// The pause is ten times as long as the sweep has taken, but at most longestRetry.
		a.sweepRetry = time.Now().Add(min(10*now.At.Sub(s.start.At), longestRetry))
		return s.err
	}
	if s.tally.Counts[verdict.Pending] == 0 {
		if err := a.acceptSweep(ctx, conn, now, s); err != nil {
			return err
		}
	}
	a.position.dropSlices()
	summary := s.summary(a.position.SinceSweep)
	if now.hasLedger && summary.VerifiedAt != nil {
		if err := a.saveHorizon(ctx, conn, now, s); err != nil {
			return err
		}
	}
	sawAllRows := s.needsSnapshot || !s.afterSlices
	if sawAllRows {
		a.tidyParked(ctx, conn, &s.tally)
	}
	err := a.report(ctx, conn, now, &summary)
	a.Log.Debug("audit pass", "full", true, "snapshot", s.needsSnapshot, "sliced", s.afterSlices,
		"took", time.Since(s.At).Round(time.Millisecond))
	return err
}

// summary returns the result of a sweep. Its counts are at least those of the sweep's slices, and those of the passes
// over the new rows since it began (byPasses), which may have read rows that the sweep has not.
func (s *sweep) summary(byPasses faults) diagnosis.Summary {
	summary := s.tally.Summary(s.At)
	if found := s.found.atLeast(byPasses); found.any() {
		summary.Missing = max(summary.Missing, found.Missing)
		summary.Unknown = max(summary.Unknown, found.Unknown)
		summary.VerifiedAt = nil
	}
	return summary
}

// acceptSweep moves the position on after a sweep that has left nothing pending: the signs of trouble from before its
// start are dealt with, and the ledger accounts for the stream up to its horizon.
func (a *Auditor) acceptSweep(ctx context.Context, conn *pgx.Conn, now *facts, s *sweep) error {
	if err := a.endDuty(ctx, conn, now, s); err != nil {
		return err
	}
	a.position.settleSignsBefore(&s.origin)
	if s.needsSnapshot { // it has closed the holes of the ledger
		a.snapshotDue = false
		a.position.AccountedChecked = true
	}
	a.position.accountThrough(min(s.Horizon.Sequence, now.stream.Observed.LastSeq))
	// A small table's sweep also takes the place of a pass over the new rows.
	if s.start.small() {
		_, a.position.Moments = passStart(a.position.Moments, s.start.moment)
		a.settledFingerprint = s.start.fingerprint()
		a.suspects = nil
	}
	return nil
}

// endDuty ends the duty under which a sweep began (I13), in relay_state and in now. If --table lacks one of the slot's
// tables, the late events of that table are still unsent, so the duty stays.
func (a *Auditor) endDuty(ctx context.Context, conn *pgx.Conn, now *facts, s *sweep) error {
	if s.start.unlisted {
		return nil
	}
	if err := s.Duty.End(ctx, conn, a.Slot.Slot); err != nil {
		return err
	}
	if now.duty == s.Duty {
		now.duty = 0
	}
	return nil
}

// saveHorizon stores the horizon of a clean sweep. The sweep also establishes the point, unless there has been trouble
// since it began.
func (a *Auditor) saveHorizon(ctx context.Context, conn *pgx.Conn, now *facts, s *sweep) error {
	if !a.position.hasUnsweptSign() && s.point.Sequence >= s.Horizon.Sequence {
		now.point = a.pointAt(s.point, now)
		a.position.recheckAfter(s.point.Sequence)
	}
	horizon := s.Horizon
	horizon.Point = now.point
	return reconcile.SaveHorizon(ctx, conn, a.Slot.Slot, &horizon)
}

// tidyParked logs when more parked events have lost their rows, and takes the resolved ones off the parked list.
func (a *Auditor) tidyParked(ctx context.Context, conn *pgx.Conn, tally *reconcile.Tally) {
	if len(tally.Lost) > a.lost {
		a.Log.Error("parked events are lost: their rows were deleted, unless they have new ids",
			"code", finding.EventsParked, "events", len(tally.Lost), "event_id", tally.Lost[len(tally.Lost)-1],
			"fix", "relay repair  # forgets them")
	}
	a.lost = len(tally.Lost)
	if len(tally.Resolved) > 0 {
		if err := slot.Unpark(ctx, conn, a.Slot, tally.Resolved); err != nil {
			a.Log.Debug("stored events stay on the parked list", "reason", err)
		}
	}
}

// resting returns a progress function that rests as long as the last piece of work took.
func resting(ctx context.Context, alive func()) func(string, uint64, uint64) {
	rested := time.Now()
	return func(string, uint64, uint64) {
		alive()
		_ = servers.Pause(ctx, min(time.Since(rested), 500*time.Millisecond)) // the next step sees the end of ctx
		rested = time.Now()
	}
}
