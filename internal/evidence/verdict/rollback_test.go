package verdict

import "testing"

func TestRowBesideAMessageWithoutAReceipt(t *testing.T) {
	for name, c := range map[string]struct {
		Transaction
		doubtful bool
	}{
		"after a restore":                           {Transaction{Expected: true, RandomID: true}, true},
		"from before a promotion, random id":        {Transaction{Expected: true, BeforeFork: true, BeforeStart: true, RandomID: true}, false},
		"from before a promotion, any other id":     {Transaction{Expected: true, BeforeFork: true, BeforeStart: true}, true},
		"likewise, and the standby was running":     {Transaction{Expected: true, BeforeFork: true}, false},
		"from before a promotion, without ledger":   {Transaction{BeforeFork: true, Undated: true, Disturbed: true, BeforeStart: true}, false},
		"from after a promotion, without ledger":    {Transaction{Forked: true, RandomID: true}, true},
		"after a restart, in any time zone":         {Transaction{Zoneless: true, Disturbed: true, BeforeStart: true}, true},
		"likewise, with a random id":                {Transaction{Zoneless: true, Disturbed: true, BeforeStart: true, RandomID: true}, false},
		"after a restart, without created_at":       {Transaction{Undated: true, Disturbed: true, BeforeStart: true}, true},
		"since the restart, without created_at":     {Transaction{Undated: true, Disturbed: true}, false},
		"after a restart, with a created_at":        {Transaction{Disturbed: true, BeforeStart: true}, false},
		"beyond the end of the WAL, without ledger": {Transaction{Overwritten: true}, true},
		"undisturbed, without ledger":               {Transaction{Undated: true, BeforeStart: true}, false},
	} {
		if got := c.Doubtful(); got != c.doubtful {
			t.Errorf("%s: doubtful is %v", name, got)
		}
	}
}

// The stream has a message, and unless a scenario says otherwise, the database has neither its row nor its receipt.
func TestWhatBecameOfATransaction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		story string
		want  Outcome
		Transaction
	}{
		{"the row was deleted, and its receipt stays", Committed, Transaction{Recorded: true, Overwritten: true}},
		{"the receipt was lost, and the row stays", Committed, Transaction{HasRow: true, Expected: true, BeforeStart: true}},
		{"relay has pruned the row and the receipt", Committed, Transaction{Accounted: true, Expected: true, BeforeStart: true}},
		{"a promotion kept the transaction, and lost its receipt", Committed, Transaction{BeforeFork: true, Expected: true, BeforeStart: true}},
		{"a promotion kept the transaction, without ledger", Committed, Transaction{BeforeFork: true}},

		{"a restore has cut the WAL back to before the commit", RolledBack, Transaction{Overwritten: true}},
		{"likewise, and the restored server was promoted", RolledBack, Transaction{Overwritten: true, BeforeFork: true}},
		{"a restore has undone the receipt", RolledBack, Transaction{Expected: true, BeforeStart: true}},
		{"the former primary committed it after the fork", RolledBack, Transaction{Expected: true, Forked: true}},
		{"likewise without ledger, and older rows are still there", RolledBack, Transaction{Forked: true, AmongRows: true}},

		{"likewise, but retention has passed the fork", Unexplained, Transaction{Forked: true}},
		{"without ledger, the row of a message of this timeline was deleted", Unexplained, Transaction{AmongRows: true}},
		{"without ledger, a row from before a restart was deleted", Unexplained, Transaction{BeforeStart: true}},
		{"another server has committed it while this one was running", Unexplained, Transaction{Expected: true}},

		// After two promotions, the message's LSN is between the two forks. A repair has created the slot in between.
		{"that slot has sent it, and the second promotion kept it", Committed, Transaction{
			BeforeFork: true, Forked: true, AmongRows: true, SinceSlot: true, Expected: true,
		}},
		{"it predates that slot, so the first primary has committed it", RolledBack, Transaction{
			BeforeFork: true, Forked: true, AmongRows: true, Expected: true,
		}},
		{"the repair has seen it, so the first primary has committed it", RolledBack, Transaction{
			BeforeFork: true, Forked: true, AmongRows: true, SinceSlot: true, Expected: true, Accounted: true,
		}},
		{"without ledger, nothing shows that it came after the repair", RolledBack, Transaction{
			BeforeFork: true, Forked: true, AmongRows: true, SinceSlot: true,
		}},
	} {
		if got := c.Outcome(); got != c.want {
			t.Errorf("%s: outcome %d, want %d", c.story, got, c.want)
		}
	}
}

func TestBackdatedRowIsComparedByContent(t *testing.T) {
	const committed = noon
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
