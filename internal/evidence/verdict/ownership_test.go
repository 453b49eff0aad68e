package verdict

import "testing"

// Each scenario names the test for the first piece of evidence. Too strict a test calls an updated row's id reused, and too lax
// a one lets a lost event borrow the evidence of another.
func TestWhenContentMustMatch(t *testing.T) {
	t.Parallel()
	receipt, message := receiptAt(4, Stored), messageAt(4)
	const strict = ByPayloadAndSubject
	// After a restore, a row that looks an hour older than the message may still be the later one.
	backdated := func(s *scene) { s.Created, s.Disturbed = noon-hour, true }
	for _, c := range []struct {
		story string
		want  Test
		sees  func(*scene)
	}{
		{"the receipt was written for this row", ByID, func(s *scene) { s.add(receipt) }},
		{"likewise, and the row's clock is ahead", ByID, func(s *scene) { s.Created = noon + hour; s.add(receipt) }},
		{"a note has no content to compare, even if the id is shared", ByID, func(s *scene) { s.Shared = true; s.add(noteOf(Unknown)) }},

		// The id is known to repeat.
		{"another row has the id", strict, func(s *scene) { s.Shared = true; s.add(receipt) }},
		{"relay has skipped an event with the id", strict, func(s *scene) { s.Parked = true; s.add(receipt) }},
		{"the event committed after the rows were read", strict, func(s *scene) { s.add(message.late()) }},
		{"the ledger notes a second event with the id", strict, func(s *scene) { s.add(receipt, noteOf(Reused)) }},
		{"a second event with the id is on its way", strict, func(s *scene) { s.add(receipt, backlogged().committedAt(noon+hour)) }},
		{"the slot is only about to replay the same event", ByID, func(s *scene) { s.add(receipt, backlogged()) }},
		{"the ledger has some other note", ByID, func(s *scene) { s.add(receipt, noteOf(Unknown)) }},

		// A receipt tells for which row it was written.
		{"the receipt was written for another row", strict, func(s *scene) { s.add(message, receipt.stampedAs(8)) }},
		{"no other event can have had the id, so created_at was changed", ByID, func(s *scene) {
			s.Unrepeatable = true
			s.add(message, receipt.stampedAs(8))
		}},
		{"the receipt has no stamp, and nothing suggests a second event", ByID, func(s *scene) { s.add(receipt.stampedAs(0)) }},
		{"a later receipt of the message is this row's", ByID, func(s *scene) { s.add(message, receipt.stampedAs(8), receipt) }},
		{"an earlier receipt of the message is this row's", ByID, func(s *scene) { s.add(message, receipt, receipt.stampedAs(8)) }},
		{"of two receipts, only the later one names a row, and it is another", strict, func(s *scene) {
			s.add(message, receipt.stampedAs(0), receipt.stampedAs(8))
		}},
		{"the other row's receipt is for another sequence", ByID, func(s *scene) { s.add(message, receiptAt(9, Stored).stampedAs(8)) }},
		{"the other row's receipt is for an event that had the sequence before", ByID, func(s *scene) {
			s.add(message, receipt.ofAnotherRow())
		}},
		{"a repair's message has another time than its receipt, which is another row's", strict, func(s *scene) {
			s.add(message.ofRepair().committedAt(noon+hour), receipt.stampedAs(8))
		}},

		// A restore or a promotion may have undone the message's transaction.
		{"the message lacks the receipt that it should have", strict, func(s *scene) { s.add(message.doubted()) }},
		{"it has a receipt, so the database knows its transaction", ByID, func(s *scene) { s.add(message.doubted(), receipt.stampedAs(0)) }},
		{"the slot is about to replay it, and its receipt is yet to come", ByID, func(s *scene) { s.add(message.doubted(), backlogged()) }},

		// Another publisher has stored the message.
		{"nothing explains why it has the row's id", ByPayload, func(s *scene) { s.add(message.foreign()) }},
		{"that can happen to a random id, too", ByPayload, func(s *scene) { s.Unrepeatable = true; s.add(message.foreign()) }},
		{"it seems older than the row, but has a subject of its own", ByPayload, func(s *scene) {
			s.NeverServed = true
			s.add(message.foreign().committedAt(noon - hour))
		}},
		{"two rows have the id, and may differ in the subject alone", strict, func(s *scene) { s.Shared = true; s.add(message.foreign()) }},
		{"an earlier comparison has matched it", ByID, func(s *scene) { s.add(message.foreign(), receipt.stampedAs(0)) }},
		{"a polling job serves the table", ByID, func(s *scene) { s.NeverServed = true; s.add(message.foreign()) }},
		{"a polling job served the table when the row was written", ByID, func(s *scene) { s.add(message.foreign(), noteOf(Earlier)) }},

		// The message has no receipt, and the row seems younger.
		{"a sequence was restarted", strict, func(s *scene) { s.Created = noon + hour; s.add(message) }},
		{"the id is a UUID, so a clock is ahead", ByID, func(s *scene) { s.Created, s.UUID = noon+hour, true; s.add(message) }},
		{"after a restore a derived UUID can repeat", strict, func(s *scene) {
			s.Created, s.UUID, s.Disturbed = noon+hour, true, true
			s.add(message)
		}},

		// The row seems much older than the message.
		{"it may be a backdated row that has taken the id", strict, func(s *scene) { backdated(s); s.add(message) }},
		{"the message has a receipt, so it was not rolled back", ByID, func(s *scene) { backdated(s); s.add(message, receipt.stampedAs(0)) }},
		{"a repair has sent the row long after its commit", ByID, func(s *scene) { backdated(s); s.add(message.ofRepair()) }},
		{"a polling job has sent the row long after its commit", ByID, func(s *scene) { backdated(s); s.add(message.foreign(), noteOf(Earlier)) }},
		{"the row has no created_at at all", ByID, func(s *scene) { backdated(s); s.Created = 0; s.add(message) }},
	} {
		s := ordinary()
		c.sees(s)
		if got := TestFor(&s.Row, s.evidence, &s.Past, 0); got != c.want {
			t.Errorf("%s: test %d, want %d", c.story, got, c.want)
		}
	}
}

func TestChecksums(t *testing.T) {
	t.Parallel()
	all := []Evidence{messageAt(4), receiptAt(4, Stored), messageAt(9)}
	otherSubject := Content{Payload: 1, Subject: 2}
	for story, c := range map[string]struct {
		index int
		row   Content
		test  Test
		want  Match
	}{
		"the message's receipt has the row's checksums": {0, contentOf(1), ByPayloadAndSubject, Same},
		"the subject differs":                           {0, otherSubject, ByPayloadAndSubject, Different},
		"another publisher has its own subjects":        {0, otherSubject, ByPayload, Same},
		"but not its own payloads":                      {0, contentOf(2), ByPayload, Different},
		"the message has no receipt":                    {2, contentOf(1), ByPayloadAndSubject, Incomparable},
	} {
		if got := MatchChecksums(all, c.index, c.row, c.test); got != c.want {
			t.Errorf("%s: match %d, want %d", story, got, c.want)
		}
	}
}

// A note that lets a row go, or exempts it from delivery, must not pass to a later row with the same id.
func TestWhoseNoteItIs(t *testing.T) {
	t.Parallel()
	play(t, ordinary, []scenario{
		{"the operator has given this row up", "abandoned", func(s *scene) { s.add(noteOf(Accepted)) }},
		{"the operator has given up an earlier row with the id", "doubt_noted", func(s *scene) {
			s.add(noteOf(Accepted).committedAt(noon - hour))
		}},
		{"the baseline lists this row", "in_baseline", func(s *scene) { s.add(noteOf(Earlier)) }},
		{"the baseline lists an earlier row with the id", "doubt_noted", func(s *scene) {
			s.add(noteOf(Earlier).committedAt(noon - hour))
		}},
		{"the baseline lists an earlier row with the id, and a lost slot had this one in its backlog", "doubt_noted", func(s *scene) {
			s.SlotGone = true
			s.add(noteOf(Earlier).committedAt(noon-hour), backlogged().committedAt(noon))
		}},
		{"the table had no created_at when the baseline listed the row", "in_baseline", func(s *scene) {
			s.add(noteOf(Earlier).committedAt(0))
		}},
		{"a migration has changed created_at, which is still before the baseline", "in_baseline", func(s *scene) {
			s.BeforeBaseline = true
			s.add(noteOf(Earlier).committedAt(noon - hour))
		}},
		{"the baseline was taken after the slot had delivered, so it may list lost events", "doubt_noted", func(s *scene) {
			s.FalseBaseline = true
			s.add(noteOf(Earlier))
		}},
	})
}
