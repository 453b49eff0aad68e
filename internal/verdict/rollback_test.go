package verdict

import "testing"

func TestRowBesideAMessageWithoutAReceipt(t *testing.T) {
	for name, c := range map[string]struct {
		Transaction
		doubtful bool
	}{
		"after a restore":                         {Transaction{Expected: true, RandomID: true}, true},
		"from before a promotion, random id":      {Transaction{Expected: true, BeforeFork: true, RandomID: true}, false},
		"from before a promotion, any other id":   {Transaction{Expected: true, BeforeFork: true}, true},
		"from before a promotion, without ledger": {Transaction{BeforeFork: true, Undated: true, Disturbed: true, BeforeStart: true}, false},
		"from after a promotion, without ledger":  {Transaction{Forked: true, RandomID: true}, true},
		"undisturbed, without ledger":             {Transaction{Undated: true, BeforeStart: true}, false},
	} {
		if got := c.Doubtful(); got != c.doubtful {
			t.Errorf("%s: doubtful is %v", name, got)
		}
	}
}
