package verdict

import "testing"

func TestWhatAComparisonWritesToTheLedger(t *testing.T) {
	final, some := Scope{Final: true}, Scope{}
	message, receipt, note := Evidence{Source: Message, Sequence: 7}, Evidence{Source: Receipt, Sequence: 7}, Evidence{Source: Note, Sequence: 7}
	receipted, hole := Entries{Receipt: true}, Past{Hole: 3, Forgetful: true}
	for name, c := range map[string]struct {
		scope Scope
		kind  Kind
		by    Evidence
		has   Entries
		past  Past
		want  bool
	}{
		"a message without a receipt":     {scope: some, kind: Stored, by: message, want: true},
		"a message with one":              {scope: some, kind: Stored, by: message, has: receipted},
		"an unread message proves no ack": {scope: some, kind: Stored, by: receipt},
		"a deleted message":               {scope: some, kind: Removed, by: receipt, has: receipted, want: true},
		"a recorded purge covers it":      {scope: some, kind: Removed, by: receipt},
		"its removal is noted":            {scope: some, kind: Removed, by: note, has: receipted},
		"the slot rule":                   {scope: final, kind: Presumed, want: true},
		"which is noted":                  {scope: final, kind: Presumed, by: note},
		"or was applied to a few rows":    {scope: some, kind: Presumed},
		"a reused id":                     {scope: final, kind: Reused, by: message, want: true},
		"that is noted":                   {scope: final, kind: Reused, by: message, has: Entries{Notes: [Kinds]bool{Reused: true}}},
		"whose other row may be unseen":   {scope: some, kind: Reused, by: message},
		"an unknown row":                  {scope: final, kind: Unknown, want: true},
		"in an automatic repair":          {scope: Scope{BeyondHorizon: true}, kind: Unknown, want: true},
		"while the holes stay":            {scope: some, kind: Unknown},
		"that is listed":                  {scope: final, kind: Unknown, has: Entries{Notes: [Kinds]bool{Unknown: true}}},
		"a pending row beside a hole":     {scope: final, kind: Pending, past: hole, want: true},
		"beside a hole that stays":        {scope: some, kind: Pending, past: hole},
		"without a hole":                  {scope: final, kind: Pending, past: Past{Forgetful: true}},
		"beside a purge":                  {scope: final, kind: Pending, past: Past{Hole: 3}},
		"a missing row stays missing":     {scope: final, kind: Missing},
	} {
		if got := c.scope.NeedsEntry(c.kind, c.by, c.has, &c.past); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}
