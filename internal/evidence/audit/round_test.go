package audit

import (
	"slices"
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/ledger"
)

func segments(n int64) (old ledger.Index) {
	for chunk := int64(1); chunk <= n; chunk++ {
		old = append(old, ledger.Segment{Through: chunk, SealedAt: time.Unix(chunk, 0)})
	}
	return old
}

func TestRoundReturnsToTheOldestSegment(t *testing.T) {
	type turn struct {
		segments int64
		activity string
		examined []int64
	}
	for name, turns := range map[string][]turn{
		"an idle table is examined once":    {{3, "a", []int64{1, 2}}, {3, "a", []int64{3}}, {3, "a", nil}},
		"a change begins the next round":    {{3, "a", []int64{1, 2}}, {3, "b", []int64{3}}, {3, "b", []int64{1, 2}}},
		"so does a new segment":             {{1, "a", []int64{1}}, {1, "a", nil}, {2, "a", []int64{1, 2}}},
		"segments come faster than it goes": {{4, "a", []int64{1, 2}}, {8, "b", []int64{3, 4}}, {12, "c", []int64{1, 2}}},
		"its last segments have expired":    {{4, "a", []int64{1, 2}}, {2, "b", []int64{1, 2}}},
	} {
		var r round
		for i, turn := range turns {
			old := segments(turn.segments)
			r.begin(old, turn.activity)
			var examined []int64
			for _, s := range old {
				if r.awaits(s) && len(examined) < 2 {
					examined = append(examined, s.Through)
					r.markExamined(s)
				}
			}
			if !slices.Equal(examined, turn.examined) {
				t.Errorf("%s: turn %d examines %v, want %v", name, i+1, examined, turn.examined)
			}
		}
	}
}
