package sandbox

import "testing"

func TestStretchFollowsTheLoadUpToItsCeiling(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		loadavg string
		want    float64
	}{
		"idle":                      {"0.10 0.20 0.30 1/200 4711\n", 1},
		"a burst":                   {"0.10 0.20 0.30 8/200 4711\n", 4},
		"the tests and a busy loop": {"22.00 9.00 3.00 5/200 4711\n", 11},
		"overloaded":                {"300.00 9.00 3.00 5/900 4711\n", 12},
		"unreadable":                {"", 1},
	} {
		if got := stretchFactor(c.loadavg, 2); got != c.want {
			t.Errorf("%s: the factor on two processors is %v, want %v", name, got, c.want)
		}
	}
}
