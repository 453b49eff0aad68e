package reconcile

import (
	"cmp"
	"time"

	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/evidence/verdict"
)

// Tally counts the verdicts of a comparison.
type Tally struct {
	Counts [verdict.Kinds]uint64 // of the rows that are settled or not parked
	Parked uint64                // the others
	Doubt  verdict.Rule          // that has left a row unknown
	// Unsent has the rows that count as missing, if there are any.
	Unsent rowset.Slice
	// Unparked counts the settled rows whose ids are still listed as parked.
	Unparked uint64
	// Resolved are the parked ids whose rows are settled. Lost are those that have neither a row nor a receipt.
	Resolved, Lost []string
}

// Add counts a verdict under its kind, or only as Parked if the row is parked and not settled. It also keeps the rule
// of an unknown row in Doubt, widens Unsent by a missing row, and counts a settled row that is still parked as
// Unparked.
func (t *Tally) Add(v Verdict) {
	if v.Parked && !v.Kind.Settled() {
		t.Parked++
		return
	}
	if v.Kind == verdict.Unknown {
		t.Doubt = v.Rule
	}
	if v.Kind == verdict.Missing {
		if t.Counts[verdict.Missing] == 0 {
			t.Unsent = rowset.NoRows() // the zero Slice is not empty
		}
		t.Unsent = t.Unsent.With(v.Row)
	}
	t.Counts[v.Kind]++
	if v.Parked {
		t.Unparked++
	}
}

// Plus returns the counts of two comparisons of different rows. The sum has only the counts and a Doubt: Unsent,
// Resolved and Lost are left zero.
func (t *Tally) Plus(other Tally) Tally {
	sum := Tally{
		Parked:   t.Parked + other.Parked,
		Unparked: t.Unparked + other.Unparked,
		Doubt:    cmp.Or(other.Doubt, t.Doubt),
	}
	for kind := range sum.Counts {
		sum.Counts[kind] = t.Counts[kind] + other.Counts[kind]
	}
	return sum
}

// Summary returns the summary of a comparison of all rows that began at a time.
func (t *Tally) Summary(at time.Time) diagnosis.Summary {
	s := diagnosis.Summary{
		ComparedAt: at.UTC(),
		Missing:    t.Counts[verdict.Missing] + t.Counts[verdict.Removed] + t.Counts[verdict.Reused],
		Unknown:    t.Counts[verdict.Unknown],
	}
	if !s.Faulty() && t.Counts[verdict.Pending] == 0 {
		s.VerifiedAt = new(s.ComparedAt)
	}
	return s
}
