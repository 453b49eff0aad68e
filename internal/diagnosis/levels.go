package diagnosis

import "github.com/relay/relay/finding"

// Audience is the question that a report answers. A check sets its level for a relay, which stops at a failure.
type Audience int

// The audiences.
const (
	Health        Audience = iota // do all events arrive? relay status and the status page
	Prerequisites                 // can a relay run? relay doctor
)

// levels has every finding that weighs differently for an audience than for a relay.
var levels = map[Audience]map[finding.Code]finding.Level{
	Health: {
		// A relay continues beside these, but events are at stake.
		finding.SlotUnreserved:  finding.Fail,
		finding.SlotGap:         finding.Fail,
		finding.EventsMayBeLost: finding.Fail,
		// This judges the flags of status. The leader may have all tables.
		finding.TableUnlisted: finding.Warn,
	},
	Prerequisites: {
		// Events that are missing from the past keep no relay from running.
		finding.EventsMissing: finding.Warn,
	},
}

// Weigh returns a finding at its level for the audience.
func (a Audience) Weigh(f finding.Finding) finding.Finding {
	if level, differs := levels[a][f.Code]; differs {
		f.Level = level
	}
	return f
}
