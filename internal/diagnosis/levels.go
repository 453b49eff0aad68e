package diagnosis

import (
	"cmp"

	"github.com/relay/relay/finding"
)

// Audience is the question that a report answers. A check sets its level for a relay, which stops at a failure.
type Audience int

// The audiences.
const (
	Health        Audience = iota // do all events arrive? relay status and the status page
	Prerequisites                 // can a relay run? relay doctor
)

// Weigh returns a finding at its level for the audience. It keeps its own level unless meanings lists another.
func (a Audience) Weigh(f finding.Finding) finding.Finding {
	switch m := meanings[f.Code]; a {
	case Health:
		f.Level = cmp.Or(m.health, f.Level)
	case Prerequisites:
		f.Level = cmp.Or(m.prerequisites, f.Level)
	}
	return f
}
