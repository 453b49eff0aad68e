package diagnosis

import (
	"fmt"

	"github.com/relay/relay/finding"
)

// headline is what the sentence on top of the status page says of a finding.
type headline uint8

const (
	checkFails headline = iota // the default: "a check fails" for a failure, and nothing for a milder finding
	slotInDanger
	eventsMissing
	eventsUnverified
	eventsRolledBack
	consumersStalled
	consumersLate
	twoPrimaries
	replicaSilent
)

// Headline returns the clause that f adds to the status page's headline after "Delivering, but", or "" if the headline
// does not mention f. all has f and the other findings on the page, and leading tells whether the page is the leader's.
func Headline(f finding.Finding, all finding.List, leading bool) string {
	switch meanings[f.Code].headline {
	case slotInDanger:
		return "the slot is in danger"
	case eventsMissing:
		if count(all, finding.EventsMissing) > 0 {
			return "events are missing"
		}
		return "events may be missing"
	case twoPrimaries:
		return "PostgreSQL has two primaries"
	case replicaSilent:
		return "a replica of the stream is silent"
	case eventsUnverified:
		return "some events are unverified"
	case eventsRolledBack:
		return "published events were rolled back"
	case consumersStalled:
		return consumersHeadline(f, all, leading, "stalled")
	case consumersLate:
		return consumersHeadline(f, all, leading, "late")
	case checkFails: // every code without a headline of its own
		if f.Level == finding.Fail {
			return "a check fails"
		}
	}
	return ""
}

// consumersHeadline names the consumer of a finding, or counts those in the same state. Only the leader's headline
// mentions consumers.
func consumersHeadline(f finding.Finding, all finding.List, leading bool, state string) string {
	if !leading {
		return ""
	}
	if n := count(all, f.Code); n > 1 {
		return fmt.Sprintf("%d consumers are %s", n, state)
	}
	return f.About + " is " + state
}

func count(all finding.List, code finding.Code) (n int) {
	for _, f := range all {
		if f.Code == code {
			n++
		}
	}
	return n
}
