package verdict

import "slices"

// Prepare corrects the evidence under one id where its pieces contradict each other. Call it once before [Judge].
// shared tells whether several rows have the id. The evidence may be in any order.
//
// The contradictions arise where a sequence has several receipts, of which all but the last are Repeated. Prepare first
// decides whether the last one is of the same event as the first. A receipt that is still Repeated then becomes
// Replaced if a later one under this id stands for its sequence. If none does, its message is lost, and it becomes a
// note, as does a receipt whose message is noted as removed.
func Prepare(all []Evidence, shared bool) {
	var standing []*Evidence // the first acks that stand for their sequences again
	for i := range all {
		// Only a leader's receipt is compared with a first ack. A repair waits until the stream forgets the id, unless
		// a duplicate ack settles the row. And a receipt without content was written for a message that was read.
		e := &all[i]
		leadersAck := e.Source == Receipt && !e.Repair && e.Content != (Content{})
		if leadersAck && !e.Repeated {
			if first := compareWithFirstAck(all, e, shared); first != nil {
				standing = append(standing, first)
			}
		}
	}
	// These first acks stand for their sequences again, or become a note if they are unproved themselves. If this
	// happened inside the loop above, that loop would take a first ack for the last one of its sequence.
	for _, first := range standing {
		first.Repeated = false
		if first.Unproved {
			first.Source = Note
			first.Says = Unknown
		}
	}
	for i := range all {
		switch e := &all[i]; {
		case e.Source != Receipt:
		case e.Repeated && slices.ContainsFunc(all, func(later Evidence) bool { return later.replaces(e) }):
			e.Source = Replaced
		case e.Repeated, notedRemoved(all, e): // another event has its sequence now, so the broker has lost it
			e.Source = Note
			e.Says = Removed
		}
	}
}

// compareWithFirstAck corrects a receipt if its sequence was acked before for the same id. The second ack was then a
// duplicate ack: it names the message of the first event, and is evidence of the second only if the two are the same.
// Otherwise the receipt becomes a note. If the events are known to differ, the first ack's receipt must stand for the
// sequence again, and is returned. In all other cases the result is nil.
func compareWithFirstAck(all []Evidence, receipt *Evidence, shared bool) (standing *Evidence) {
	first, ambiguous := firstAck(all, receipt, shared)
	switch {
	case first == nil && receipt.Unproved: // the first ack's receipt may have expired, so nothing can be compared
		receipt.Source = Note
		receipt.Says = Unknown
	case first == nil: // the receipt is the first ack
	case ambiguous: // several events could be the first, so none of their receipts stands again
		receipt.Source = Note
		receipt.Says = Reused
	case sameEvent(first, receipt, shared):
		// The message's age counts from the first ack. So where it seems removed too early, that ack tells its fate.
		receipt.Committed = first.Committed
		if receipt.Says == Removed {
			receipt.Says = first.Says
		}
	default: // the events differ
		receipt.Source = Note
		receipt.Says = Reused
		return first
	}
	return nil
}

// firstAck returns the oldest of the earlier receipts for the sequence of receipt, nil if there is none. Those are
// marked as Repeated, and count only if they have checksums. ambiguous means that different events have that oldest
// commit time, as when one transaction had several events with the id, and was replayed. shared means that several rows
// have the id.
func firstAck(all []Evidence, receipt *Evidence, shared bool) (first *Evidence, ambiguous bool) {
	for i := range all {
		switch e := &all[i]; {
		case !e.Repeated, !e.samePlace(receipt), e.Content == Content{}: // no earlier ack of this sequence
		case first == nil, e.Committed < first.Committed:
			first = e
			ambiguous = false
		case e.Committed == first.Committed && !sameEvent(first, e, shared):
			ambiguous = true
		}
	}
	return first, ambiguous
}

// sameEvent compares the content of two acks.
func sameEvent(a, b *Evidence, shared bool) bool {
	// A relay can replay a transaction under a new subject template.
	replayed := a.Content.Payload == b.Content.Payload && a.Committed == b.Committed && !shared
	return a.Content == b.Content || replayed
}

// notedRemoved reports whether an earlier comparison has found the receipt's message removed, and has left a note.
// Without that note the message would be taken for expired, once the stream's limits could explain its absence.
func notedRemoved(all []Evidence, receipt *Evidence) bool {
	for i := range all {
		e := &all[i]
		ofTheReceipt := e.samePlace(receipt) && e.Committed == receipt.Committed
		if e.is(Note, Removed) && ofTheReceipt {
			return true
		}
	}
	return false
}

// replaces reports whether e is the receipt that now stands for the sequence of an earlier one.
func (e *Evidence) replaces(first *Evidence) bool {
	return e.Source == Receipt && !e.Repeated && e.samePlace(first)
}

func (e *Evidence) is(source Source, says Kind) bool { return e.Source == source && e.Says == says }

func (e *Evidence) samePlace(other *Evidence) bool {
	return e.Stream == other.Stream && e.Sequence == other.Sequence
}

// describes reports whether a receipt was written for the event of other, which may be a message or the receipt itself.
func (e *Evidence) describes(other *Evidence) bool {
	// A repair's message does not tell the time that its receipt has.
	sameTime := e.Committed == other.Committed || other.Repair
	return e.Source == Receipt && e.samePlace(other) && sameTime
}
