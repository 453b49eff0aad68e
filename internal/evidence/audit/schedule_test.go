package audit

import (
	"testing"
	"time"
)

func TestSweepIsDue(t *testing.T) {
	const day = 24 * time.Hour
	for name, c := range map[string]struct {
		occasion
		want bool
	}{
		"a large table that changes, within the day": {occasion{since: day - time.Minute, changed: true}, false},
		"the same, after a day":                      {occasion{since: day + time.Minute, changed: true}, true},
		"a sign of trouble":                          {occasion{sign: true}, true},
		"a sign of trouble, with sweeps off":         {occasion{sign: true, barred: true, since: 2 * day}, false},
		"a small table that changes":                 {occasion{cheap: true, changed: true}, true},
		"a small table that is idle":                 {occasion{cheap: true, since: 2 * time.Hour}, false},
		"a known fault, within the hour":             {occasion{faulty: true, since: time.Minute}, false},
		"a known fault, after an hour":               {occasion{faulty: true, since: 2 * time.Hour}, true},
		"no audit":                                   {occasion{auditOff: true, sign: true, since: 2 * day}, false},
		"no audit, and a ledger that cannot expire":  {occasion{auditOff: true, unprobed: true, since: 2 * day}, true},
		"holes in the ledger, with everything off":   {occasion{holes: true, auditOff: true, barred: true}, true},
	} {
		if got := c.due(); got != c.want {
			t.Errorf("%s: due is %v", name, got)
		}
	}
}

func TestAuditIsOverdue(t *testing.T) {
	done := time.Unix(0, 0)
	for _, every := range []time.Duration{time.Second, DefaultEvery, time.Hour} {
		if overdue(done, done.Add(every+yieldMost+catchUp), every) {
			t.Errorf("every %v: a pass that a backlog has postponed is overdue", every)
		}
		if !overdue(done, done.Add(every+3*time.Minute), every) {
			t.Errorf("every %v: a pass that is three minutes late is not overdue", every)
		}
	}
}
