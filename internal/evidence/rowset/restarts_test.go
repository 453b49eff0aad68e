package rowset

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestRestarts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		seconds []time.Duration // of work before each restart
		want    []int           // the restarts that warn, from 1
	}{
		"two slow attempts":              {seconds: []time.Duration{3600, 3600}},
		"a slow first attempt":           {seconds: []time.Duration{3600, 4, 4}},
		"many within a minute":           {seconds: []time.Duration{4, 10, 10, 10, 10, 10, 9}},
		"the third, after a minute":      {seconds: []time.Duration{4, 100, 4}, want: []int{3}},
		"a later one, and once a minute": {seconds: []time.Duration{4, 20, 20, 20, 20, 20, 20}, want: []int{4, 7}},
	} {
		var r Restarts
		var got []int
		for i, seconds := range c.seconds {
			gaveWay := &GaveWayError{}
			if i == 0 { // the later restarts do not know their session
				gaveWay.Session = "process 7"
			}
			r.Spend(seconds * time.Second)
			if strings.HasSuffix(r.Add(t.Context(), gaveWay), "last to process 7") {
				got = append(got, i+1)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the restarts %v warn, want %v", name, got, c.want)
		}
	}
}
