package audit

import (
	"slices"

	"github.com/relay/relay/internal/evidence/ledger"
)

// round is a walk through the segments that may expire, a few at each turn. The zero value has ended.
type round struct {
	after   int64  // the last chunk that was examined
	through int64  // the chunk at which it ends: under load, new segments come faster than they are examined
	state   string // the tables' activity and the newest old segment when it began; a new round needs a change
}

// begin starts again at the oldest segment once the round has ended. An idle table is not probed again. old must not be
// empty.
func (r *round) begin(old ledger.Index, activity string) {
	last := old[len(old)-1]
	state := activity + last.SealedAt.String()
	ended := !slices.ContainsFunc(old, r.awaits)
	if ended && state != r.state {
		*r = round{through: last.Through, state: state}
	}
}

// awaits reports whether the round has yet to examine a segment.
func (r *round) awaits(s ledger.Segment) bool { return r.after < s.Through && s.Through <= r.through }

// markExamined notes that the round has examined a segment.
func (r *round) markExamined(s ledger.Segment) { r.after = s.Through }
