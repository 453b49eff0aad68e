package balance

import (
	"testing"
	"time"
)

func TestWhichResentEventIsBeyondMaxAge(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_800_000_000, 0)
	old := now.Add(-2 * time.Hour).UnixMicro()
	recent := now.Add(-time.Minute).UnixMicro()
	for name, c := range map[string]struct {
		maxAge time.Duration
		times  []int64
		want   bool
	}{
		"it is recent": {time.Hour, []int64{recent, recent, 0}, false},
		"it is old":    {time.Hour, []int64{old, old, old}, true},
		"a repair or a rewrite has renewed a time": {time.Hour, []int64{recent, old, recent}, true},
		"only its receipt has a time":              {time.Hour, []int64{old, 0, 0}, true},
		"nothing tells its age":                    {time.Hour, []int64{0, 0, 0}, true},
		"the stream has no max_age":                {0, []int64{old, old, old}, false},
	} {
		if got := beyondMaxAge(c.maxAge, now, c.times...); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
