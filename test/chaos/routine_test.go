package main

import (
	"testing"
	"time"

	"github.com/relay/relay/test/mutant"
)

// Only a run with --routine builds with these constants, so a renamed one would go unnoticed until then.
func TestTimelapseFindsItsConstants(t *testing.T) {
	t.Parallel()
	root, err := mutant.Repository(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := mutant.WithConstants(root, "timelapse", timelapse()); err != nil {
		t.Error(err)
	}
	if _, err := mutant.WithConstants(root, "typo", map[string]string{"internal/evidence/audit.noSuchPause": "1"}); err == nil {
		t.Error("an unknown constant is accepted")
	}
}

func TestWorkExcusesOnlyItsOwnAlarms(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		work, source, code string
		second             int // the work lasts from 10 to 20
		excused            bool
	}{
		{"postgres restarted", "status", "no_leader", 15, true},
		{"postgres restarted", "status", "no_leader", 9, false},
		{"postgres restarted", "status", "no_leader", 30, false},
		{"postgres restarted", fromApplication, "error", 15, true},
		{"postgres restarted", "log", "events_rolled_back", 15, false},
		{"postgres restarted", "metrics", "relay_unknown_events", 15, false},
		{"deployment", "metrics", "relay_ready", 15, true},
		{"deployment", fromApplication, "error", 15, false},
		{"limit changed", "log", "stream_changed", 15, true},
		{"limit changed", "status", "no_leader", 15, false},
		{"VACUUM FULL", "status", "audit_stale", 15, false},
	} {
		work := options{routine: true, only: test.work}.faults()[0]
		at := seconds(0).Add(time.Duration(test.second) * time.Second)
		a := alarm{source: test.source, code: test.code, from: at, to: at}
		if got := a.excused([]struck{{work.name, seconds(10), seconds(20), work.excuses}}); got != test.excused {
			t.Errorf("%+v: excused is %t", test, got)
		}
	}
}

func TestLedgerWatch(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		samples        []ledgerSample
		holes, periods int
	}{
		"healthy":           {[]ledgerSample{{10, 1, 10}, {20, 5, 20}, {25, 11, 25}, {30, 26, 30}}, 0, 2},
		"a late receipt":    {[]ledgerSample{{10, 1, 10}, {10, 1, 20}, {30, 11, 30}}, 0, 1},
		"a lost receipt":    {[]ledgerSample{{10, 1, 10}, {10, 12, 30}}, 1, 1},
		"a hole that heals": {[]ledgerSample{{10, 1, 10}, {3, 11, 20}, {30, 11, 30}}, 1, 1},
		"nothing expires":   {[]ledgerSample{{10, 1, 10}, {30, 1, 30}}, 0, 0},
	} {
		var l ledgerWatch
		for _, s := range test.samples {
			l.observe(s, time.Time{})
		}
		r := &result{Routine: &routineResult{}}
		l.judge(r, 30)
		healthy := test.holes == 0 && test.periods > 0
		if r.Routine.LedgerHoles != test.holes || r.Routine.Periods != test.periods || (r.verdict() == nil) != healthy {
			t.Errorf("%s: %+v, verdict %v", name, r.Routine, r.verdict())
		}
	}
}
