package audit

import (
	"testing"
	"time"
)

func TestOnlyAFailoverEndsThePauses(t *testing.T) {
	later := time.Now().Add(time.Hour)
	for server, paused := range map[string]bool{"7 00000001": true, "7 00000002": false} {
		a := Auditor{Every: -1, pauses: pauses{server: "7 00000001", due: later, fullDue: later}}
		a.passDue(facts{server: server})
		if a.due.Equal(later) != paused || a.fullDue.Equal(later) != paused {
			t.Errorf("on %s: %+v, want paused: %t", server, a.pauses, paused)
		}
	}
}
