package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/stream"
)

// outcome is what the comparison of one slice tells that of the next.
type outcome struct {
	index         reconcile.LedgerIndex // the ledger's segments, so that they need not be listed again
	lookedFurther bool                  // it has read the whole ledger
}

// errMustWait ends a comparison that has found pending rows, and has not waited for the slot to confirm them.
var errMustWait = errors.New("old rows are pending")

// prune compares some old rows, and deletes those that may go.
func (p *pruner) prune(ctx context.Context, s reconcile.Selection) (outcome, error) {
	// The first attempt does not wait for the slot. Old rows are rarely pending, and under --confirm-delay the slot
	// stays behind although their events are stored. Only if a row turns out to be pending does a second attempt wait.
	o, err := p.attempt(ctx, s, 0)
	if errors.Is(err, errMustWait) {
		return p.attempt(ctx, s, p.Wait)
	}
	return o, err
}

// attempt makes one comparison, and deletes the rows that may go. wait is how long the comparison waits for the slot to
// confirm the rows. If a longer wait could settle pending rows, attempt deletes nothing and returns errMustWait.
func (p *pruner) attempt(ctx context.Context, s reconcile.Selection, wait time.Duration) (o outcome, err error) {
	options := reconcile.Options{
		Config: p.names(),
		Wait:   wait, SkipHidden: true, Gap: p.Gap,
		Progress: func(string, uint64, uint64) { p.Progress() },
	}
	defer p.release(ctx)
	err = reconcile.Run(ctx, p.conn, p.NATS, s, options, func(ctx context.Context, c *reconcile.Comparison) error {
		j := newJudged()
		defer j.close()
		var err error
		if o, err = p.decide(ctx, c, j); err != nil {
			return err
		}
		if j.pending > 0 && p.mayWaitLonger(wait) {
			return errMustWait
		}
		return p.apply(ctx, c, j)
	})
	return o, err
}

// decide fills j with the verdicts of a comparison, which for a slice has read only the part of the ledger around its
// rows' created_at. If that part is not enough for some row, decide reads the whole ledger and fills j anew.
func (p *pruner) decide(ctx context.Context, c *reconcile.Comparison, j *judged) (outcome, error) {
	if err := p.collectVerdicts(ctx, c, j); err != nil {
		return outcome{}, err
	}
	o := outcome{index: c.Index(), lookedFurther: j.needsWholeLedger}
	if !j.needsWholeLedger {
		return o, nil
	}
	j.reset()
	if err := c.LookFurther(ctx); err != nil {
		return o, err
	}
	return o, p.collectVerdicts(ctx, c, j)
}

// mayWaitLonger reports whether an attempt that has waited so long for the slot is to be repeated with Config.Wait. If
// an earlier comparison of this pass has left pending rows despite that wait, the later ones do not wait again.
func (p *pruner) mayWaitLonger(waited time.Duration) bool {
	waitedInVain := p.pending > 0
	return waited < p.Wait && !waitedInVain
}

// errNoAddress means that a comparison has tried to connect by the database URL, which a pass does not have.
var errNoAddress = errors.New("retention has no database URL to connect with")

// names returns what a comparison needs to know about slot and stream. A pass runs on its caller's connections, and has
// no addresses. An empty database URL stands for libpq's defaults, which may lead to another database than the one
// whose rows are deleted. So this configuration refuses to connect to PostgreSQL. A comparison may still read the
// timeline history over a second connection, which copies the settings of the caller's.
func (p *pruner) names() servers.Config {
	return servers.Config{
		Slot: p.Slot, Stream: p.Stream, NATS: stream.ConnConfig{JSDomain: p.JSDomain},
		BeforeConnect: func(context.Context, *pgx.ConnConfig) error { return errNoAddress },
		// The report of a failed connection reads these two. Without them it would panic, and blame a missing flag.
		Database: &pgx.ConnConfig{}, DatabaseGiven: true,
	}
}

// judged is what one look at the evidence has decided.
type judged struct {
	rows    *extsort.Sorter[rowset.Row]        // that may be deleted one by one
	settled map[*partition]digest              // of the rows that may go with their whole partition
	kept    *extsort.Sorter[reconcile.Verdict] // unsettled rows, with those that keep an old row because they have its id
	newest  uint64                             // the highest stream sequence among the rows that may go

	recent           int64 // see Result.Recent
	pending          int64 // old rows whose events the slot has still to deliver
	presumed         bool  // an old row is settled only by the slot: see RuleSlot
	needsWholeLedger bool  // only that can tell whether some row may go, or why not
}

func newJudged() *judged {
	return &judged{
		rows:    extsort.New(rowset.ByLocation, false),
		settled: map[*partition]digest{},
		kept:    extsort.New(byLocation, false),
	}
}

func (j *judged) close() {
	j.rows.Close()
	j.kept.Close()
}

// reset forgets all verdicts.
func (j *judged) reset() {
	j.close()
	*j = *newJudged()
}

// count notes in j what a verdict means for the pass: that only the slot vouches for the row, that the row is pending,
// or that it stays. It also gets the rows with OnlySameID, which were not selected, and are compared only because a
// selected row has their id.
func (j *judged) count(v reconcile.Verdict) {
	switch {
	case v.Kind.Settled():
		if v.Kind == verdict.Presumed && !v.OnlySameID {
			j.presumed = true
		}
	case v.Kind == verdict.Pending && v.OnlySameID: // the pass waits only for the rows that it has selected
	case v.Kind == verdict.Pending && !v.Parked:
		j.pending++
	default:
		j.kept.Add(v)
	}
}

// collectVerdicts fills j with the verdicts of a comparison. A row that may go is added to the digest of its partition,
// if that is dropped as a whole, and else to j.rows.
//
// An unproved verdict rests on a part of the ledger, and never lets a row go (I10). If the row might go, it sets
// j.needsWholeLedger instead.
func (p *pruner) collectVerdicts(ctx context.Context, c *reconcile.Comparison, j *judged) error {
	count := func(v reconcile.Verdict) { j.count(p.consultMemo(c, j, v)) }
	return eachDeletable(ctx, c, count, func(v reconcile.Verdict) {
		j.newest = max(j.newest, v.Sequence())
		// A created_at without a time zone is read as UTC, so a local time west of UTC looks older than it is.
		onlyLooksOld := c.Rows.Tables[v.Source].Zoneless && v.Committed() > p.before.UnixMicro()
		switch part := p.partitions[v.Heap]; {
		case onlyLooksOld:
			j.recent++
		case v.Unproved:
			j.needsWholeLedger = true
		case part != nil:
			j.settled[part] = j.settled[part].plus(digestOf(v.Row))
		default:
			j.rows.Add(v.Row)
		}
	})
}

// consultMemo returns the verdict to count for a row. The memo learns a proved verdict. One that is unproved and
// unsettled gets the kind that the whole ledger gave in an earlier pass. If the memo cannot tell that, consultMemo sets
// j.needsWholeLedger.
func (p *pruner) consultMemo(c *reconcile.Comparison, j *judged, v reconcile.Verdict) reconcile.Verdict {
	if !v.Unproved { // no unread evidence can change the verdict
		p.Memo.learn(c, v)
		return v
	}
	if v.Kind.Settled() { // it needs proof only if the row may go, which collectVerdicts decides
		return v
	}
	if c.NoLedger != nil {
		// Without a ledger a repair leaves no receipt, so the memo would go on keeping a row that was repaired.
		j.needsWholeLedger = true
		return v
	}
	kind, known := p.Memo.recall(v)
	if !known {
		j.needsWholeLedger = true
	}
	v.Kind = kind
	return v
}

// apply acts on the verdicts j of a comparison. It adds their counts to the pass, records the highest stream sequence
// among the rows that may go, and deletes the rows that go one by one. The rows that go with their partition are only
// added to its digest.
func (p *pruner) apply(ctx context.Context, c *reconcile.Comparison, j *judged) error {
	if err := p.tallyKept(j); err != nil {
		return err
	}
	p.pending += j.pending
	p.result.Recent += j.recent
	p.skipped = cmp.Or(p.skipped, rowset.Hidden(c.Skipped))
	if j.presumed {
		p.result.Rule = RuleSlot
	}
	// The note says that retention is why delivered rows are gone. After a dry run it would explain away the rows that
	// somebody else deletes.
	if !p.DryRun {
		if err := c.NotePruned(ctx, j.newest); err != nil {
			return wrap("record the prune", err)
		}
	}
	for part, settled := range j.settled {
		part.settled = part.settled.plus(settled)
	}
	p.Progress()
	return p.deleteRows(ctx, c, j.rows)
}

// unconfirmed returns the error of a pass that has left pending rows.
func (p *pruner) unconfirmed() error {
	if p.pending == 0 {
		return nil
	}
	return fmt.Errorf("slot %q has not confirmed %d of the old rows: %w", p.Slot.Slot, p.pending, ErrNotConfirmed)
}
