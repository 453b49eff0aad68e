package audit

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/evidence/rowset"
)

// Work is starved after a minute. A sweep in the background has its own time and the turns' pauses, which overlap.
func TestTimeOfASweepInTheBackgroundCountsOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		every, worked time.Duration
		turns         int
		starved       bool
	}{
		"the turns wait behind the job":    {every: 300 * time.Millisecond, turns: 2, worked: time.Minute, starved: true},
		"the pauses cover the work":        {every: DefaultEvery, turns: 4, worked: 40 * time.Second},
		"it scans before it takes a lock":  {every: DefaultEvery, turns: 6, worked: 3 * time.Second, starved: true},
		"a long migration stops the turns": {every: DefaultEvery, turns: 1, worked: 3 * time.Second},
	} {
		a := &Auditor{}
		a.Every = c.every
		a.restarts.Add(t.Context(), &rowset.GaveWayError{})
		a.sweep = &sweep{done: make(chan struct{})}
		for range c.turns {
			a.notePause()
		}
		a.noteRestart(t.Context(), nil, a.sweep, &rowset.GaveWayError{Worked: c.worked})
		if reason := a.restarts.Add(t.Context(), &rowset.GaveWayError{}); (reason != "") != c.starved {
			t.Errorf("%s: the third restart gives the reason %q", name, reason)
		}
	}
}
