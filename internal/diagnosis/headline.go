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
	consumersStalled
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
	case consumersStalled:
		switch stalled := count(all, f.Code); {
		case !leading: // only the leader's headline names stalled consumers
			return ""
		case stalled > 1:
			return fmt.Sprintf("%d consumers are stalled", stalled)
		}
		return f.About + " is stalled"
	case checkFails: // every code without a headline of its own
		if f.Level == finding.Fail {
			return "a check fails"
		}
	}
	return ""
}

func count(all finding.List, code finding.Code) (n int) {
	for _, f := range all {
		if f.Code == code {
			n++
		}
	}
	return n
}
