package inboxdb

import (
	"testing"
	"time"
)

func TestLockout(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		seconds  []int // of the refusals
		acquired []int64
		want     bool
	}{
		"a minute":              {[]int{0, 15, 30, 45, 60}, []int64{7, 7, 7, 7, 7}, true},
		"less than a minute":    {[]int{0, 15, 30, 45, 59}, []int64{0, 0, 0, 0, 0}, false},
		"an outage in between":  {[]int{0, 15, 50, 60, 70}, []int64{7, 7, 7, 7, 7}, false},
		"an older session goes": {[]int{0, 15, 30, 45, 60}, []int64{7, 7, 8, 8, 8}, false},
	} {
		l := newLockout(t.Context())
		for i, second := range c.seconds {
			if got, last := l.refused(time.Unix(int64(second), 0), c.acquired[i]), i == len(c.seconds)-1; got != (last && c.want) {
				t.Errorf("%s: after %d s: %t", name, second, got)
			}
		}
	}
}
