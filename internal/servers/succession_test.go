package servers

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestJudgeRivals(t *testing.T) {
	t.Parallel()
	seen := func(system, timeline, ledOn string, started, from, to int64) hostFacts {
		return hostFacts{system: system, timeline: timeline, ledOn: ledOn, started: time.Unix(started, 0), from: time.Unix(from, 0), to: time.Unix(to, 0)}
	}
	const undecided = "only one"
	old := seen("x", "00000009", "00000009", 1, 10, 20)
	for name, c := range map[string]struct {
		a, b hostFacts
		want string
	}{
		"a standby":                   {old, hostFacts{}, ""},
		"two addresses of one server": {old, old, ""},
		"a switchover":                {old, seen("x", "0000000A", "0000000A", 2, 21, 30), ""},
		"a former primary":            {old, seen("x", "0000000A", "0000000A", 2, 15, 30), "a:1 is a former primary"},
		"promoted by mistake":         {old, seen("x", "0000000A", "00000009", 2, 15, 30), undecided},
		"another cluster":             {old, seen("y", "0000000A", "0000000A", 2, 15, 30), undecided},
		"unknown clusters":            {seen("", "00000001", "", 1, 10, 20), seen("", "00000002", "00000002", 2, 15, 30), undecided},
		"an unknown timeline":         {seen("x", "", "", 1, 10, 20), old, undecided},
	} {
		a, b := &surveyed{address: address{"a", 1}, seen: c.a}, &surveyed{address: address{"b", 2}, seen: c.b}
		for _, hosts := range [][]*surveyed{{a, b}, {b, a}} {
			if found := judgeWritableHosts(hosts); (found == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(found), c.want) {
				t.Errorf("%s: %v, want %q", name, found, c.want)
			}
		}
	}
}
