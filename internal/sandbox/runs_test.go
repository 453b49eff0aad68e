package sandbox

import (
	"slices"
	"testing"
)

func TestRunsIncludeTheirTests(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, long string
		want       []run
	}{
		{"", "", nil},
		{"quick", "", nil},
		{"long", "", []run{longRun}},
		{"race", "", []run{raceRun}},
		{"race", "1", []run{raceRun}},
		{"full", "", []run{longRun, raceRun, fullRun}},
		{"", "1", []run{longRun, raceRun, fullRun}},
	} {
		r, err := parseRun(c.name, c.long)
		if err != nil {
			t.Fatal(err)
		}
		for _, own := range []run{longRun, raceRun, fullRun} {
			if got := r.includes(own); got != slices.Contains(c.want, own) {
				t.Errorf("%s=%q %s=%q includes the tests of %s: %v", runEnv, c.name, longEnv, c.long, own, got)
			}
		}
	}
	if r, err := parseRun("lnog", ""); err == nil {
		t.Errorf("a misspelt name selects %q", r)
	}
}
