package verdict

import "testing"

func ruleNamed(t *testing.T, name string) Rule {
	t.Helper()
	for r := range Changed {
		if r.Name() == name {
			return r
		}
	}
	t.Fatalf("no rule %s", name)
	return Changed
}

func TestDuplicateAckOfARowInDoubt(t *testing.T) {
	failover := Doubts{Recent: true, Forked: true}
	for name, c := range map[string]struct {
		Doubts
		rule                 string
		randomID, beforeFork bool
		resent, settled      bool
	}{
		"a random id":                      {failover, "hole", true, false, true, true},
		"a number may have been reissued":  {failover, "hole", false, false, true, false},
		"but not before the fork":          {failover, "hole", false, true, true, true},
		"nor without one":                  {Doubts{Recent: true}, "hole", false, false, true, true},
		"older holes are for the operator": {Doubts{Forked: true}, "hole", true, false, false, false},
		"a row that no slot has seen":      {failover, "after_fork", true, false, false, true},
		"a missing row is in no doubt":     {failover, "no_hole", true, false, false, false},
	} {
		rule := ruleNamed(t, c.rule)
		c.Add(rule, c.randomID, c.beforeFork)
		if resent, settled := c.Resends(rule), c.SettledByDuplicate(rule, c.beforeFork); resent != c.resent || settled != c.settled {
			t.Errorf("%s: resent %t, settled %t", name, resent, settled)
		}
	}
}

func TestEventsThatARepairMayRepeat(t *testing.T) {
	for name, c := range map[string]struct {
		Doubts
		unknown, want uint64
	}{
		"at most one for each hole":       {Doubts{Recent: true, Holes: 5, AtHole: 100}, 100, 3},
		"the operator has sent more rows": {Doubts{Recent: true, Holes: 5, AtHole: 100}, 120, 118},
		"the holes are older":             {Doubts{Holes: 5, AtHole: 100}, 100, 98},
		"created_at shows new rows":       {Doubts{Recent: true, Holes: 5, AfterFork: 100}, 0, 0},
		"new rows may be updated ones":    {Doubts{Recent: true, Holes: 5, AfterFork: 100, UpdatesLookNew: true}, 0, 3},
		"they share the holes":            {Doubts{Recent: true, Holes: 5, AtHole: 4, AfterFork: 100, UpdatesLookNew: true}, 4, 3},
		"also beside older holes":         {Doubts{Holes: 5, AtHole: 100, AfterFork: 100, UpdatesLookNew: true}, 0, 3},
	} {
		if got := c.MayRepeat(c.unknown, 2); got != c.want {
			t.Errorf("%s: %d, want %d", name, got, c.want)
		}
	}
}
