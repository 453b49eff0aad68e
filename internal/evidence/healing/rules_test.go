package healing

import (
	"strings"
	"testing"
	"time"
)

func TestJudge(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		Facts
		want Rule
	}{
		{Facts{}, ""},
		{Facts{Repairs: LoopRepairs - 1, RolledBack: 9, Lag: time.Minute}, ""},
		{Facts{Restored: true, Lag: time.Hour, Reissue: true}, ""}, // nothing was rolled back
		{Facts{Unrecorded: true}, Unrecorded},
		{Facts{Dropped: true}, Dropped},
		{Facts{Gap: "why"}, Gap},
		{Facts{Withheld: true}, Withheld},
		{Facts{Lacks: "what", LacksFix: "how"}, Lacks},
		{Facts{Repairs: LoopRepairs}, Loop},
		{Facts{SecondPrimary: "db1"}, SecondPrimary},
		{Facts{Concurrent: true, RolledBack: 1, Restored: true}, Clone},
		{Facts{RolledBack: 1, Restored: true, Reissue: true}, Restore},
		{Facts{RolledBack: 9, Lag: time.Hour}, Restore},
		{Facts{RolledBack: 1, Reissue: true, Reused: 1}, Reissue},
		{Facts{Removed: 1}, Removed},
		{Facts{Reused: 1}, Reused},
		{Facts{Poison: 1}, Poison},
	} {
		if got := Judge(c.Facts); got.Rule != c.want || (got.Text == "" || got.Fix == "") != (c.want == "") {
			t.Errorf("%+v: %+v, want %q", c.Facts, got, c.want)
		}
	}
}

func TestLongRollbackNamesItsCauses(t *testing.T) {
	t.Parallel()
	got := Judge(Facts{RolledBack: 2, Lag: 66 * time.Second, AdvanceSQL: "SELECT setval();"})
	for _, want := range []string{"span 1m6s", "promoted standby", "a restore", "point-in-time", "clone:\nSELECT setval();"} {
		if !strings.Contains(got.Text+got.Fix, want) {
			t.Errorf("%+v lacks %q", got, want)
		}
	}
}

func TestPredict(t *testing.T) {
	t.Parallel()
	for ids, want := range map[IDs]Rule{Random: "", Numeric: Reissue, Derived: Reused} {
		if lossless, lossy := Predict(Facts{}, ids); lossless.Rule != "" || lossy.Rule != want {
			t.Errorf("ids %d: %q and %q, want none and %q", ids, lossless.Rule, lossy.Rule, want)
		}
	}
}
