package audit

import (
	"testing"
	"time"
)

func TestBackdatingIsRememberedForADayOrTwo(t *testing.T) {
	const day = 24 * time.Hour
	noon := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	b := backdating{}.with(time.Hour, noon)
	for name, c := range map[string]struct{ seen, after, want time.Duration }{
		"a shorter one":            {time.Second, time.Minute, time.Hour},
		"a longer one":             {2 * time.Hour, time.Minute, 2 * time.Hour},
		"the next day":             {time.Second, day, time.Hour},
		"two days later":           {time.Second, 2 * day, time.Second},
		"idle for a week":          {0, 7 * day, time.Hour},
		"a clock that is set back": {time.Second, -day, time.Hour},
	} {
		if got := b.with(c.seen, noon.Add(c.after)).longest(); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
