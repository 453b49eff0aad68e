package checkup

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/health/monitor"
	"github.com/relay/relay/slot"
)

// Another relay than the leader is not believed.
func TestHolds(t *testing.T) {
	t.Parallel()
	pid, other := int32(7), int32(8)
	since, later := time.Now(), time.Now().Add(time.Second)
	held := &slot.Slot{Name: "s", ActivePID: &pid, Holder: &slot.Holder{PID: pid, Since: &since}}
	hidden := &slot.Slot{Name: "s", ActivePID: &pid}
	says := func(state, name string, pid int32, since *time.Time) *monitor.Self {
		return &monitor.Self{State: state, Slot: name, Holder: &monitor.Holder{PID: pid, Since: since}}
	}
	for name, test := range map[string]struct {
		says           *monitor.Self
		held           *slot.Slot
		byPort, byFlag bool
	}{
		"the leader":          {says("publishing", "s", pid, &since), held, true, true},
		"a resuming leader":   {says("resuming", "s", pid, &since), held, true, true},
		"a standby":           {says("standby", "s", pid, &since), held, false, false},
		"of another slot":     {says("publishing", "t", pid, &since), held, false, false},
		"of another server":   {says("publishing", "s", pid, &later), held, false, false},
		"of another session":  {says("publishing", "s", other, &since), held, false, false},
		"an older relay":      {&monitor.Self{State: "publishing"}, held, false, false},
		"seen with no rights": {says("publishing", "s", pid, &since), hidden, false, true},
		"nobody holds it":     {says("publishing", "s", pid, &since), &slot.Slot{Name: "s"}, false, false},
	} {
		if got := (Relay{}).holds(test.says, test.held); got != test.byPort {
			t.Errorf("%s at the local port: %v", name, got)
		}
		if got := (Relay{Given: true}).holds(test.says, test.held); got != test.byFlag {
			t.Errorf("%s at --relay: %v", name, got)
		}
	}
}

func TestStandsBy(t *testing.T) {
	t.Parallel()
	held := &slot.Slot{Name: "s", ActivePID: new(int32(7))}
	for name, test := range map[string]struct {
		says *monitor.Self
		want bool
	}{
		"it sees the holder":            {&monitor.Self{State: "standby", Slot: "s", Holder: &monitor.Holder{PID: 7}}, true},
		"it has not seen a holder yet":  {&monitor.Self{State: "standby", Slot: "s"}, true},
		"it stands by for a namesake":   {&monitor.Self{State: "standby", Slot: "s", Holder: &monitor.Holder{PID: 8}}, false},
		"it stands by for another slot": {&monitor.Self{State: "standby", Slot: "other"}, false},
		"it leads a namesake":           {&monitor.Self{State: "publishing", Slot: "s"}, false},
		"nobody answers":                {nil, false},
	} {
		if got := standsBy(test.says, held); got != test.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
