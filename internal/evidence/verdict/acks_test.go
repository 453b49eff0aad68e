package verdict

import "testing"

// Within its duplicate window JetStream drops an event whose id it knows, and acks it with the first event's sequence. In these
// scenarios that message has expired since, so only the receipts tell whether the row's own event was stored.
func TestDuplicateAcks(t *testing.T) {
	t.Parallel()
	own, other := receiptAt(4, Expired), receiptAt(4, Expired).ofAnotherRow()
	otherSubject := Content{Payload: 1, Subject: 2}
	play(t, ordinary, []scenario{
		{"relay crashed, and replayed the event", "expired_receipt", func(s *scene) {
			s.add(own.repeated(), own)
		}},
		{"relay replayed the event twice", "expired_receipt", func(s *scene) {
			s.add(own.repeated(), own.repeated(), own)
		}},
		{"relay replayed the event under a new subject template", "expired_receipt", func(s *scene) {
			s.add(own.with(otherSubject).repeated(), own)
		}},
		{"the application inserted the same event again", "expired_receipt", func(s *scene) {
			s.add(own.committedAt(noon-minute).stampedAs(8).repeated(), own)
		}},
		{"likewise, and the row's payload was updated afterwards", "expired_receipt", func(s *scene) {
			s.add(other.repeated(), own.with(other.Content))
		}},
		{"an earlier event had the id", "rival_noted", func(s *scene) {
			s.add(other.repeated(), own)
		}},
		{"an earlier event had the id and the payload, but another subject", "rival_noted", func(s *scene) {
			s.add(other.with(otherSubject).repeated(), own)
		}},
		{"an earlier event had the id, and relay replayed the dropped one", "rival_noted", func(s *scene) {
			s.add(other.repeated(), own.repeated(), own)
		}},
		{"an earlier event had the id, and a third one was dropped after the row's", "rival_noted", func(s *scene) {
			s.add(other.repeated(), own.repeated(), other.with(contentOf(3)).committedAt(noon+minute))
		}},
		{"the row's event came first, and two others were dropped", "expired_receipt", func(s *scene) {
			s.add(own.repeated(), other.committedAt(noon+minute).repeated(), other.with(contentOf(3)).committedAt(noon+2*minute))
		}},
		{"a deleted row of the same transaction had the id and another payload", "rival_noted", func(s *scene) {
			s.add(own.with(contentOf(2)).repeated(), own)
		}},
		{"another row of the same transaction has the id and the payload, but another subject", "rival_noted", func(s *scene) {
			s.Shared = true
			s.add(own.with(otherSubject).repeated(), own)
		}},
		{"a transaction with two events under one id was replayed, so nothing tells which came first", "rival_noted", func(s *scene) {
			s.Shared = true
			s.add(own.repeated(), own.with(contentOf(2)).repeated(), own)
		}},
		{"the row's event came first, a later one was dropped, and relay replayed the first", "expired_receipt", func(s *scene) {
			s.add(own.repeated(), other.committedAt(noon+minute).repeated(), own)
		}},
		{"a comparison wrote the first receipt without content, and then relay replayed the event", "expired_receipt", func(s *scene) {
			s.add(own.with(Content{}).repeated(), own)
		}},
		{"the receipt of the first ack has expired, so the first event may have been another", "doubt_noted", func(s *scene) {
			s.add(own.unproved())
		}},
		{"likewise, and a further event with the id was dropped", "rival_noted", func(s *scene) {
			s.add(own.unproved().repeated(), other.committedAt(noon+minute).unproved())
		}},
		{"receipts of that time have expired, but not that of the first ack", "expired_receipt", func(s *scene) {
			s.add(own.repeated(), own.unproved())
		}},
	})
}

// A broker that has lost messages issues their sequences again. A second receipt for a sequence is then no duplicate ack.
func TestSequencesThatAreIssuedAgain(t *testing.T) {
	t.Parallel()
	own, other := receiptAt(4, Stored), receiptAt(4, Stored).ofAnotherRow()
	play(t, ordinary, []scenario{
		{"an event with another id has taken the sequence", "removed_receipt", func(s *scene) {
			s.add(own.repeated())
		}},
		{"likewise, and a later event with the row's id had been dropped as a duplicate", "removed_receipt", func(s *scene) {
			s.add(own.repeated(), other.committedAt(noon+minute).repeated())
		}},
		{"a repair has stored the row at the sequence of a lost event with its id", "own_receipt", func(s *scene) {
			s.add(other.repeated(), own.ofRepair())
		}},
		{"a comparison has read the row's message at the sequence of a lost event with its id", "own_receipt", func(s *scene) {
			s.add(other.repeated(), own.with(Content{}))
		}},
		{"an event with the id was lost, and the row's own was stored at another sequence", "own_receipt", func(s *scene) {
			s.add(other.repeated(), receiptAt(9, Stored))
		}},
		{"the row's event was lost, and a later one with its id was stored at another sequence", "removed_receipt", func(s *scene) {
			s.add(own.repeated(), receiptAt(9, Expired).ofAnotherRow().committedAt(noon+hour))
		}},
	})
}

// A comparison notes a purge, because the stream's limits would explain the absence of the message sooner or later.
func TestNotedPurges(t *testing.T) {
	t.Parallel()
	purged := receiptAt(4, Removed).asNote()
	play(t, ordinary, []scenario{
		{"the message would have expired by now", "removed_receipt", func(s *scene) {
			s.add(receiptAt(4, Expired), purged)
		}},
		{"likewise, and relay had replayed the event before the purge", "removed_receipt", func(s *scene) {
			s.add(receiptAt(4, Expired).repeated(), receiptAt(4, Expired), purged)
		}},
		{"the event was stored again at a later sequence", "own_receipt", func(s *scene) {
			s.add(receiptAt(4, Removed), purged, receiptAt(9, Stored))
		}},
		{"the event was stored again at the same sequence of a new stream", "own_receipt", func(s *scene) {
			s.add(purged.inStream(1), receiptAt(4, Stored))
		}},
		{"the broker went back, and a repair has stored the event at the same sequence", "own_receipt", func(s *scene) {
			s.add(purged, receiptAt(4, Stored).committedAt(noon+hour).ofRepair())
		}},
	})
}

// Only a later receipt stands for a repeated one. A message with the id shows no more than that some event has the sequence now.
func TestMessageReplacesNoReceipt(t *testing.T) {
	t.Parallel()
	all := []Evidence{receiptAt(4, Stored).repeated(), messageAt(4).committedAt(noon + hour)}
	if Prepare(all, false); !all[0].is(Note, Removed) {
		t.Errorf("the receipt of the lost event has become %+v", all[0])
	}
}
