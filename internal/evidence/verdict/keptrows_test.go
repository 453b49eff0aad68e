package verdict

import "testing"

func TestRowsMayBeLost(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		KeptRows
		want bool
	}{
		"rows are kept":                       {KeptRows{Named: true, LastKept: true}, false},
		"a job deletes older rows only":       {KeptRows{Named: true, LastKept: true, Deletions: true}, false},
		"rows are deleted at once":            {KeptRows{Named: true, Deletions: true}, true},
		"a promotion has reset the counters":  {KeptRows{Named: true}, true},
		"relay has pruned the idle outbox":    {KeptRows{Named: true, LastPruned: true, Prunes: true, Deletions: true}, false},
		"and the receipts have expired":       {KeptRows{LastPruned: true, Prunes: true, Deletions: true, Fewer: true}, false},
		"relay has pruned only an older row":  {KeptRows{Named: true, Prunes: true, Deletions: true}, true},
		"a new outbox":                        {KeptRows{}, false},
		"a new outbox with deletions":         {KeptRows{Deletions: true}, true},
		"a work queue without receipts":       {KeptRows{Fewer: true}, true},
		"a gap among kept rows":               {KeptRows{Named: true, LastKept: true, Resumed: true, OlderKept: true, Deletions: true}, false},
		"a gap, and no row was ever deleted":  {KeptRows{Named: true, LastKept: true, Resumed: true}, false},
		"a gap that a job has passed":         {KeptRows{Named: true, LastKept: true, Resumed: true, Deletions: true}, true},
		"a gap that retention has passed":     {KeptRows{Named: true, LastKept: true, Resumed: true, Deletions: true, Prunes: true}, false},
		"a gap, and one old row is left over": {KeptRows{Named: true, Resumed: true, OlderKept: true}, true},
	} {
		if got := c.MayBeLost(); got != c.want {
			t.Errorf("%s: %t, want %t", name, got, c.want)
		}
	}
}
