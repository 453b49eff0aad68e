package diagnosis

import (
	"cmp"
	"slices"

	"github.com/relay/relay/finding"
)

// stage is the place of a finding in the chain that stops delivery. The order of the values counts: from cause to
// halted, an earlier stage can explain a later one.
type stage int

const (
	byLevel stage = iota // a failure is a cause, and a milder finding stands apart
	cause                // a fault of a server, or of the next event
	waiting              // a running relay reports that it cannot work
	halted               // seen from outside, nothing moves
	apart                // neither stops delivery, nor follows from that
)

// stageOf returns the stage that meanings lists for the finding's code, or else the one that follows from its level.
func stageOf(f finding.Finding) stage {
	switch listed := meanings[f.Code].stage; {
	case listed != byLevel:
		return listed
	case f.Level == finding.Fail:
		return cause
	}
	return apart
}

// explains reports whether b is a consequence of a, so that the fix of a is the one to show. The stages of a stopped
// delivery are, in this order: a cause, a waiting relay, and a halt that is seen from outside. An earlier stage
// explains a later one, with the two exceptions below. A finding of the stage apart is not in that chain.
func explains(a, b finding.Finding) bool {
	switch from, to := stageOf(a), stageOf(b); {
	case to == apart || from >= to:
		return false
	case b.Code == finding.NoLeader:
		return !meanings[a.Code].keepsSlot // a fault during which a relay keeps the slot does not explain a free slot
	case to == waiting:
		return a.Fix != "" // a cause without a fix must not displace the waiting relay's advice
	}
	return true
}

// Diagnose returns the findings at their levels for status and the status page, sorted as an operator should read them:
// first what stops delivery, then its consequences, then the others from the worst to the mildest. A consequence loses
// its fix, which would distract from the cause.
func Diagnose(found finding.List) finding.List {
	l := make(finding.List, len(found))
	for i, f := range found {
		l[i] = Health.Weigh(f)
	}
	slices.SortStableFunc(l, func(a, b finding.Finding) int {
		return cmp.Or(cmp.Compare(stageOf(a), stageOf(b)), cmp.Compare(b.Level, a.Level))
	})
	for i := range l {
		if slices.ContainsFunc(l[:i], func(earlier finding.Finding) bool { return explains(earlier, l[i]) }) {
			l[i].Fix = ""
		}
	}
	return l
}

// Stops reports whether one of the findings is a cause that stops delivery.
func Stops(l finding.List) bool {
	return slices.ContainsFunc(l, func(f finding.Finding) bool { return stageOf(f) == cause })
}
