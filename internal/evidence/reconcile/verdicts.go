package reconcile

import (
	"context"
	"slices"

	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/outbox"
)

// Verdict is the result for one row.
type Verdict struct {
	rowset.Row
	Kind   verdict.Kind
	Rule   verdict.Rule
	Parked bool // a relay has skipped an event with this id
	Shared bool // another compared row has the id
	// BeforeFork means that a row without evidence was certainly committed before the fork.
	BeforeFork bool
	// Unproved means that only a part of the evidence was read, and another part can change the verdict. Nothing may be
	// done or reported on its strength (I10). Only [OldSlice] leaves such a row.
	Unproved bool
	by       verdict.Evidence // that has decided; zero if the verdict rests on no single piece
}

// Sequence returns where the event, or the other event of a reused id, is or was stored.
func (v Verdict) Sequence() uint64 { return v.by.Sequence }

// Committed returns the commit time of a stored event in Unix microseconds, 0 if it is not known.
func (v Verdict) Committed() int64 { return v.by.Committed }

// Repaired reports whether a repair has stored the event. Committed is then the time of that repair.
func (v Verdict) Repaired() bool { return v.by.Repair }

// rowEvidence is a row with all that is known about its id.
type rowEvidence struct {
	group
	facts    verdict.Row
	evidence []verdict.Evidence // one for each proof
}

// fill makes d the row and evidence of a group, reusing d's memory.
func (e *Evidence) fill(d *rowEvidence, g group) {
	d.group = g
	d.facts = e.rowFacts(&d.group)
	d.evidence = e.evidenceOf(&d.group, d.evidence[:0])
}

func (d *rowEvidence) clone() rowEvidence {
	kept := *d
	kept.row = new(*d.row)
	kept.proofs = slices.Clone(d.proofs)
	kept.evidence = slices.Clone(d.evidence)
	return kept
}

// judge applies the rules. If they need a comparison of content first, decided is false and the row counts as pending.
func (e *Evidence) judge(d *rowEvidence) (v Verdict, decided bool) {
	result, decided := verdict.Judge(&d.facts, d.evidence, &e.past)
	v = Verdict{
		Row: *d.row, Kind: result.Kind, Rule: result.Rule,
		Parked: d.facts.Parked, Shared: d.shared, BeforeFork: d.facts.BeforeFork(e.past.Fork),
	}
	if result.By >= 0 {
		v.by = d.evidence[result.By]
	}
	v.Unproved = e.firstLook && !v.standsOnFirstLook(d.proofs)
	return v, decided
}

// standsOnFirstLook reports whether no further evidence can change the verdict.
func (v Verdict) standsOnFirstLook(proofs []proof) bool {
	shown := v.by != verdict.Evidence{} || v.Kind == verdict.Pending // other verdicts rest on the absence of evidence
	// The receipt of a duplicate ack must be compared with that of the first ack, which can be anywhere.
	needsFirstAck := slices.ContainsFunc(proofs, func(p proof) bool { return p.duplicate })
	return shown && !v.Kind.Faulty() && !needsFirstAck
}

// Each passes the verdict on every selected row to visit, in no particular order.
func (c *Comparison) Each(ctx context.Context, visit func(Verdict)) error {
	return c.each(ctx, func(v Verdict, _ *rowEvidence) { visit(v) }, func([]proof) {})
}

// each is Each, but also gives visit the row's evidence, and passes the evidence about ids that have no row to
// withoutRow. A row that must be read again for its verdict is held back, so that one query fetches a batch of them.
func (c *Comparison) each(ctx context.Context, visit func(Verdict, *rowEvidence), withoutRow func([]proof)) error {
	var d rowEvidence
	var open []rowEvidence // the rows that are held back
	held := 0              // those rows and their proofs, which bounds the memory
	err := c.join(ctx, func(g group) error {
		if g.row == nil {
			withoutRow(g.proofs)
			return nil
		}
		c.fill(&d, g)
		if v, decided := c.judge(&d); decided && !c.needsWholeRow(v) {
			visit(v, &d)
			return nil
		}
		open = append(open, d.clone())
		held += 1 + len(g.proofs)
		if held < rowset.FetchRows {
			return nil
		}
		err := c.compareWholeRows(ctx, open, visit)
		open = open[:0]
		held = 0
		return err
	})
	if err != nil {
		return err
	}
	return c.compareWholeRows(ctx, open, visit)
}

// needsWholeRow reports whether a row must be read again although the rules have decided.
func (e *Evidence) needsWholeRow(v Verdict) bool {
	mayBeDeleted := e.Selection.unlocked && v.Kind.Faulty()
	// Its commit time tells its side of the fork. Reading that of every row would slow all comparisons down.
	placeable := e.Rows.CommitTimes && e.past.Fork.At != 0
	dependsOnFork := v.Rule.AtHole() || v.Rule.AfterFork()
	return mayBeDeleted || placeable && dependsOnFork
}

// compareWholeRows reads rows again, and judges them with their content. A row that has changed since is left to the
// next comparison: it counts as pending, or not at all in a sweep.
func (c *Comparison) compareWholeRows(ctx context.Context, open []rowEvidence, visit func(Verdict, *rowEvidence)) error {
	rows := make([]rowset.Row, len(open))
	for i := range open {
		rows[i] = *open[i].row
	}
	contents := make([]*content, len(open)) // nil for a row that has changed
	err := c.Rows.Fetch(ctx, rows, func(i int, order rowset.Order, ev *outbox.Event) error {
		open[i].facts.Committed = order.Committed
		contents[i] = new(contentOf(&open[i], ev))
		return nil
	})
	if err != nil {
		return err
	}
	for i := range open {
		fetched := contents[i] != nil
		if fetched {
			if err := c.matchContent(ctx, &open[i], contents[i]); err != nil {
				return err
			}
		}
		// unlocked marks a sweep without a snapshot, during which retention can delete a row, and the leader its
		// receipt.
		if fetched || !c.Selection.unlocked {
			v, _ := c.judge(&open[i])
			visit(v, &open[i])
		}
	}
	return nil
}

// firstLookSuffices reports whether every row has a verdict that the rest of the evidence cannot change.
func (e *Evidence) firstLookSuffices(ctx context.Context) (enough bool, err error) {
	var d rowEvidence
	enough = true
	err = e.join(ctx, func(g group) error {
		if g.row != nil && enough {
			e.fill(&d, g)
			v, decided := e.judge(&d)
			enough = decided && !v.Unproved
		}
		return nil
	})
	return enough, err
}
