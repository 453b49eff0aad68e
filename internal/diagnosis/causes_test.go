package diagnosis

import (
	"fmt"
	"strings"
	"testing"

	"github.com/relay/relay/finding"
)

func TestCauseComesFirstAndAloneHasAFix(t *testing.T) {
	t.Parallel()
	at := func(level finding.Level) func(finding.Code) finding.Finding {
		return func(code finding.Code) finding.Finding { return finding.Finding{Level: level, Code: code, Fix: "fix"} }
	}
	fail, behind, warn := at(finding.Fail), at(finding.Behind), at(finding.Warn)
	for name, test := range map[string]struct {
		found finding.List
		want  string // each code with its level, and + if it keeps its fix
	}{
		"NATS is down, and the relay has released the slot": {
			finding.List{fail(finding.NoLeader), warn(finding.StandbyNotReady), fail(finding.NATSUnreachable)},
			"nats_unreachable:fail+ standby_not_ready:warn no_leader:fail",
		},
		"only the relay cannot reach NATS": {
			finding.List{fail(finding.NoLeader), warn(finding.StandbyNotReady)}, "standby_not_ready:warn+ no_leader:fail",
		},
		"a poison event has ended the relay": {
			finding.List{fail(finding.NoLeader), fail(finding.PoisonWaits)}, "poison_waits:fail+ no_leader:fail",
		},
		"a slot in danger needs a relay": {
			finding.List{warn(finding.StreamMemory), warn(finding.SlotUnreserved), fail(finding.NoLeader)},
			"no_leader:fail+ slot_unreserved:fail+ stream_memory:warn+",
		},
		"a full stream does not explain a missing relay": {
			finding.List{fail(finding.NoLeader), fail(finding.StreamFull)}, "stream_full:fail+ no_leader:fail+",
		},
		"a full stream explains a paused one": {
			finding.List{fail(finding.LeaderNotReady), fail(finding.StreamFull)}, "stream_full:fail+ leader_not_ready:fail",
		},
		"an old gap does not": {
			finding.List{warn(finding.SlotGap), fail(finding.LeaderNotReady)}, "leader_not_ready:fail+ slot_gap:fail+",
		},
		"a cause without a fix leaves the relay's": {
			finding.List{fail(finding.LeaderNotReady), {Level: finding.Fail, Code: finding.StreamUnknown}},
			"stream_unknown:fail leader_not_ready:fail+",
		},
		"a standby holds events back": {
			finding.List{behind(finding.NoProgress), fail(finding.StandbySlotsBlocking)}, "standby_slots_blocking:fail+ no_progress:behind",
		},
		"status lacks a table that the leader may have": {
			finding.List{fail(finding.TableUnlisted), fail(finding.NoLeader)}, "no_leader:fail+ table_unlisted:warn+",
		},
	} {
		var got []string
		for _, f := range Diagnose(test.found) {
			got = append(got, fmt.Sprintf("%s:%s%s", f.Code, f.Level, strings.ReplaceAll(f.Fix, "fix", "+")))
		}
		if text := strings.Join(got, " "); text != test.want {
			t.Errorf("%s: %s, want %s", name, text, test.want)
		}
	}
}
