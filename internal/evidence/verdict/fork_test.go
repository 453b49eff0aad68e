package verdict

import "testing"

func TestRowBeforeTheFork(t *testing.T) {
	t.Parallel()
	for story, c := range map[string]struct {
		committed int64
		fork      Fork
		want      bool
	}{
		"the standby has replayed the row":                 {noon, Fork{At: noon, Exact: true}, true},
		"the promoted server has committed it":             {noon + 1, Fork{At: noon, Exact: true}, false},
		"the server records no commit times":               {0, Fork{At: noon, Exact: true}, false},
		"the time is that of the second of two promotions": {noon - hour, Fork{At: noon}, false},
	} {
		if got := (&Row{Committed: c.committed}).BeforeFork(c.fork); got != c.want {
			t.Errorf("%s: %t", story, got)
		}
	}
}
