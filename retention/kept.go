package retention

import (
	"cmp"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
)

func byLocation(a, b reconcile.Verdict) int { return rowset.ByLocation(a.Row, b.Row) }

// tallyKept adds the rows that a comparison keeps to p.keptTally. A row whose id another row has can turn up in several
// slices, so it goes to p.shared instead, and countShared counts it once at the end.
func (p *pruner) tallyKept(j *judged) error {
	rows := j.kept.Sorted()
	for rows.Peek() != nil {
		v := rows.Pop()
		if v.Kind == verdict.Unknown && !v.Parked {
			p.result.Doubt = p.Memo.lastDoubt // of the unknown row that the memo has seen last, which may be another
		}
		if v.Shared {
			p.shared.Add(v)
		} else {
			p.keptTally.Add(v)
		}
	}
	return rows.Err()
}

// countShared counts the rows that stay and share their id, each once, however many slices have met it.
func (p *pruner) countShared() error {
	shared := p.shared.Sorted()
	for shared.Peek() != nil {
		v := shared.Pop()
		next := shared.Peek()
		comesAgain := next != nil && byLocation(v, *next) == 0
		if !comesAgain {
			p.keptTally.Add(v)
		}
	}
	return shared.Err()
}

// report completes the result with the rows that stay.
func (p *pruner) report() error {
	err := p.countShared()
	r := &p.result
	summary := p.keptTally.Summary(p.before)
	r.Earlier = int64(p.keptTally.Counts[verdict.Earlier])
	r.Parked = int64(p.keptTally.Parked)
	r.Missing = int64(summary.Missing)
	r.Unknown = int64(summary.Unknown)
	r.Rule = cmp.Or(r.Rule, RuleEvidence)
	return err
}
