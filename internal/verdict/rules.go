package verdict

import "slices"

// Rule identifies the rule that decided.
type Rule uint8

// Changed is no rule of the list: the row was updated or deleted before its content could be compared.
const Changed = Rule(len(rules))

// Name returns the rule's name, as relay trace prints it.
func (r Rule) Name() string {
	if r == Changed {
		return "changed"
	}
	return rules[r].name
}

// Reason says in a clause why the rule gives its verdict.
func (r Rule) Reason() string {
	if r == Changed {
		return "its row has changed during the comparison"
	}
	return rules[r].reason
}

// LacksReceipts reports whether the rule leaves a row unknown because the ledger is incomplete, which has several causes.
func (r Rule) LacksReceipts() bool {
	return slices.Contains([]string{"doubt_noted", "no_baseline", "hole"}, r.Name())
}

// AtHole reports whether only a hole leaves the row unknown.
func (r Rule) AtHole() bool { return r.Name() == "hole" }

// AfterFork reports whether only the [Fork] keeps the row from being unknown.
func (r Rule) AfterFork() bool { return r.Name() == "after_fork" }

// Noted reports whether the ledger lists the row as unknown.
func (r Rule) Noted() bool { return r.Name() == "doubt_noted" }

// A test returns whether its rule applies, and 1 + the index of the evidence that shows it, or 0.
type test func(*subject) (by int, applies bool)

// rules decide what became of a row's event. The first that applies wins, so a rule may assume that those above it do not.
var rules = [...]struct { //nolint:gochecknoglobals // constant
	name   string
	kind   Kind
	test   test
	reason string
}{
	// Evidence that settles the row.
	{"own_message", Stored, ownMessage, "the stream has its message"},
	{"abandoned", Accepted, abandoned, "the operator has given it up"},
	{"own_receipt", Stored, says(Stored), "it has a receipt for a sequence that the stream still has"},
	{"expired_receipt", Expired, says(Expired), "it has a receipt, and the stream's limits explain why the message is gone"},

	// Evidence that keeps the row.
	{"rival_message", Reused, rival, "the stream has other content under its id"},
	{"in_backlog", Pending, inBacklog, "the slot has yet to deliver it"},
	{"presumed_before", Presumed, presumedBefore, "an earlier comparison has applied the slot rule"},
	{"rival_noted", Reused, says(Reused), "its id was that of another event when it reached the stream"},
	{"removed_receipt", Removed, removed, "it has a receipt, and nothing explains why the message is gone"},
	{"released_baseline", Accepted, releasedBaseline, "its row existed before relay served the table, and the operator has given such rows up"},
	{"in_baseline", Earlier, inBaseline, "its row existed before relay served the table"},
	{"unconfirmed", Pending, when(func(s *subject) bool { return s.Unconfirmed }), "the slot has not confirmed its transaction"},
	{"parked_as_reused", Unknown, when(func(s *subject) bool { return s.ParkedAsReused }), "relay has skipped an event because another one had this id, so a consumer would drop it unless it gets a new id"},
	{"ambiguous_id", Unknown, when(func(s *subject) bool { return s.ambiguous }), "an event with its id was stored and is gone, and may be another one"},
	{"removed_before_hole", Unknown, says(Removed), "its message was removed, and it may have been stored again without a receipt"},
	{"doubt_noted", Unknown, says(Unknown), "the ledger's entry for its id does not prove that it was stored"},

	// No evidence. The slot has passed the row, or is gone.
	{"never_served", Earlier, when(func(s *subject) bool { return s.NeverServed }), "no relay has served the table yet"},
	{"parked", Missing, when((*subject).skipped), "relay has skipped it"},
	{"released_by_comment", Accepted, when((*subject).releasedByComment), "it predates the slot, and the operator has given such rows up"},
	{"older_than_slot", Earlier, when((*subject).olderThanSlot), "its transaction and its created_at predate the slot"},
	{"settled_by_comment", Presumed, when((*subject).settledByComment), "the operator has given up the rows before the slot, and the slot has passed the others"},
	{"no_baseline", Unknown, when((*subject).mayPredateSlot), "nothing tells whether its row existed before relay served the table"},
	{"entries_expired", Unknown, when(func(s *subject) bool { return s.Forgotten }), "the table had no such row when the ledger began, or when the entries of its time expired"},
	{"no_hole", Missing, when(func(s *subject) bool { return !s.holeAfter(0) }), "the ledger or the stream accounts for every sequence, and none is its own"},
	{"after_holes", Missing, when((*subject).afterHoles), "it is younger than every message that is gone"},
	{"after_fork", Missing, when((*subject).afterFork), "it was committed after a promotion or a restart, on a server that has had no slot since"},
	{"slot_rule", Presumed, when((*subject).presumable), "the slot passed it while no leader wrote receipts, and nothing has changed since"},
	{"hole", Unknown, when(func(*subject) bool { return true }), "it may have been stored at a sequence that has neither a message nor a receipt"},
}

func when(holds func(*subject) bool) test {
	return func(s *subject) (int, bool) { return 0, holds(s) }
}

func says(k Kind) test {
	return func(s *subject) (int, bool) { return s.own[k], s.own[k] != 0 }
}

func ownMessage(s *subject) (int, bool) { return s.message, s.message != 0 }

func rival(s *subject) (int, bool) { return s.rival, s.rival != 0 }

// abandoned yields to an event that was inserted again.
func abandoned(s *subject) (int, bool) {
	return s.own[Accepted], s.own[Accepted] != 0 && s.own[Pending] == 0
}

func inBacklog(s *subject) (int, bool) { return s.own[Pending], s.own[Pending] != 0 && !s.SlotGone }

func presumedBefore(s *subject) (int, bool) {
	return s.own[Presumed], s.own[Presumed] != 0 && !s.Parked && !s.ambiguous
}

// removed does not apply if a repair may have stored the event again, and lost its receipt.
func removed(s *subject) (int, bool) {
	by := s.own[Removed]
	if by == 0 {
		return 0, false
	}
	last := &s.all[by-1]
	if doubt := s.own[Unknown]; doubt != 0 && s.all[doubt-1].Chunk > last.Chunk { // such a hole was closed with this note
		return 0, false
	}
	if last.Current {
		return by, !s.holeAfter(last.Sequence)
	}
	return by, !s.holeAfter(0)
}

// inBaseline does not apply once somebody has tried to send the row's event.
func inBaseline(s *subject) (int, bool) {
	touched := s.own[Removed] != 0 || s.own[Unknown] != 0 || s.ambiguous
	return s.own[Earlier], s.own[Earlier] != 0 && !touched && !s.Parked
}

func releasedBaseline(s *subject) (int, bool) {
	by, applies := inBaseline(s)
	return by, applies && s.Slot.Declared
}

// skipped holds unless a repair may have stored the event, and lost its receipt.
func (s *subject) skipped() bool { return s.Parked && (!s.holeAfter(0) || s.Unrecorded) }
