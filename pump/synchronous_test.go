package pump

import (
	"testing"

	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/slot"
)

func TestCommitGate(t *testing.T) {
	t.Parallel()
	type xids = []uint32
	for name, polls := range map[string][]struct {
		read, replicated pglogrepl.LSN
		writers          xids
		open             pglogrepl.LSN
	}{
		"quiet":            {{10, 0, nil, 10}},
		"hidden standby":   {{10, 0, xids{1}, 0}, {20, 0, xids{2}, 10}, {30, 0, xids{3}, 20}},
		"long transaction": {{10, 10, xids{1}, 10}, {20, 18, xids{1, 2}, 18}},
		"standby dies":     {{10, 8, xids{1, 2}, 8}, {20, 0, xids{2}, 8}, {30, 0, xids{2, 3}, 8}, {40, 0, xids{3}, 10}, {40, 0, nil, 40}},
	} {
		var g commitGate
		for i, p := range polls {
			if g.observe(p.read, slot.Commits{Replicated: p.replicated, Writers: p.writers}); g.open != p.open {
				t.Errorf("%s, poll %d: open up to %d, want %d", name, i+1, g.open, p.open)
			}
		}
	}
}
