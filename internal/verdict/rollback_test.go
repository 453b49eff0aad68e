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
		"after a restart, in any time zone":       {Transaction{Zoneless: true, Disturbed: true, BeforeStart: true}, true},
		"likewise, with a random id":              {Transaction{Zoneless: true, Disturbed: true, BeforeStart: true, RandomID: true}, false},
		"undisturbed, without ledger":             {Transaction{Undated: true, BeforeStart: true}, false},
	} {
		if got := c.Doubtful(); got != c.doubtful {
			t.Errorf("%s: doubtful is %v", name, got)
		}
	}
}

func TestBackdatedRowIsComparedByContent(t *testing.T) {
	const hour, committed = 3600 * 1_000_000, 100 * 3600 * 1_000_000
	zoneless := Table{Zoneless: true}
	for name, c := range map[string]struct {
		Row
		disturbed bool
		want      Test
	}{
		"an hour back":                {Row{Created: committed - hour}, true, ByPayloadAndSubject},
		"on an undisturbed history":   {Row{Created: committed - hour}, false, ByID},
		"with a random id":            {Row{Created: committed - hour, RandomID: true}, true, ByID},
		"by a transaction's length":   {Row{Created: committed - hour/60}, true, ByID},
		"in local time west of UTC":   {Row{Created: committed - 8*hour, Table: zoneless}, true, ByID},
		"by more than any zone shows": {Row{Created: committed - 13*hour, Table: zoneless}, true, ByPayloadAndSubject},
	} {
		message := []Evidence{{Source: Message, Says: Stored, Committed: committed}}
		if got := TestFor(&c.Row, message, &Past{Disturbed: c.disturbed}, 0); got != c.want {
			t.Errorf("%s: test %d, want %d", name, got, c.want)
		}
	}
}
