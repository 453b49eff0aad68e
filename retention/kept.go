package retention

import (
	"cmp"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
)

func byLocation(a, b reconcile.Verdict) int { return rowset.ByLocation(a.Row, b.Row) }

// noteKept adds the rows that a comparison keeps to the tally p.kept. A row whose id another row has can turn up in
// several slices, so it goes to p.shared instead, and countShared counts it once at the end. An unknown row also gives
// the result its Doubt.
func (p *pruner) noteKept(j *judged) error {
	kept := j.kept.Sorted()
	for kept.Peek() != nil {
		v := kept.Pop()
		if v.Kind == verdict.Unknown && !v.Parked {
			p.result.Doubt = p.Memo.doubt
		}
		if v.Shared {
			p.shared.Add(v)
		} else {
			p.kept.Add(v)
		}
	}
	return kept.Err()
}

// countShared counts the rows that stay and share their id, each once, however many slices have met it.
func (p *pruner) countShared() error {
	shared := p.shared.Sorted()
	for shared.Peek() != nil {
		v := shared.Pop()
		next := shared.Peek()
		comesAgain := next != nil && byLocation(v, *next) == 0
		if !comesAgain {
			p.kept.Add(v)
		}
	}
	return shared.Err()
}

// report completes the result with the rows that stay.
func (p *pruner) report() error {
	err := p.countShared()
	r := &p.result
	summary := p.kept.Summary(p.before)
	r.Earlier = int64(p.kept.Counts[verdict.Earlier])
	r.Parked = int64(p.kept.Parked)
	r.Missing = int64(summary.Missing)
	r.Unknown = int64(summary.Unknown)
	r.Rule = cmp.Or(r.Rule, RuleEvidence)
	return err
}
