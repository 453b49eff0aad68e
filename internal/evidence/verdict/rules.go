package verdict

// Rule identifies the rule that decided.
type Rule uint8

// Changed is no rule of the list: the row was updated or deleted before its content could be compared.
const Changed = Rule(len(rules))

// Name returns the rule's name, as relay trace prints it.
func (r Rule) Name() string { return r.definition().name }

// Reason says in a clause why the rule gives its verdict.
func (r Rule) Reason() string { return r.definition().reason }

// LacksReceipts reports whether the rule leaves a row unknown because the ledger is incomplete, which has several
// causes.
func (r Rule) LacksReceipts() bool { return r.definition().lacksReceipts }

// AtHole reports whether only a hole leaves the row unknown.
func (r Rule) AtHole() bool { return r.definition().atHole }

// AfterFork reports whether only the [Fork] keeps the row from being unknown.
func (r Rule) AfterFork() bool { return r.definition().afterFork }

// Noted reports whether the ledger lists the row as unknown.
func (r Rule) Noted() bool { return r.definition().noted }

func (r Rule) definition() definition {
	if r == Changed {
		return definition{name: "changed", reason: "its row has changed during the comparison"}
	}
	return rules[r]
}

type definition struct {
	name   string
	kind   Kind
	test   test
	reason string

	lacksReceipts, atHole, afterFork, noted bool // see the methods of [Rule]
}

// A test returns whether its rule applies, and 1 + the index of the evidence that shows it, or 0.
type test func(*subject) (by int, applies bool)

// rules decide what became of a row's event. The first that applies wins, so a rule may assume that those above it do
// not.
var rules = [...]definition{ //nolint:gochecknoglobals // constant
	// Evidence that settles the row.

	// The comparison has read a message with the row's id, and the ownership rules say that it is this row's. No
	// evidence is stronger, so it counts even if the ledger says that an earlier copy was lost.
	{
		name: "own_message", kind: Stored, test: ownMessage,
		reason: "the stream has its message",
	},
	// The operator ran relay accept, which left a note with the row's id and created_at. The row may go, because a
	// person has decided so. If the slot has an event for it again, the row waits for that delivery.
	{
		name: "abandoned", kind: Accepted, test: abandoned,
		reason: "the operator has abandoned it",
	},
	// JetStream acked the event, and the comparison did not read its message, which is usual for older rows. The
	// sequence is still within the stream, and no purge or rollback of the broker is recorded for it.
	{
		name: "own_receipt", kind: Stored, test: says(Stored),
		reason: "it has a receipt for a sequence that the stream still has",
	},
	// JetStream acked the event, and the stream has since removed it by its own rules, as by max_age. Delivery is
	// complete: sending the row again would give consumers a duplicate.
	{
		name: "expired_receipt", kind: Expired, test: says(Expired),
		reason: "it has a receipt, and the stream's limits explain why the message is gone",
	},

	// Evidence that keeps the row.

	// The application has issued an id twice, as a sequence does after a restore. The stream has the id with other
	// content, so JetStream or a consumer would drop the row's event as a duplicate. The row stays until it gets a new
	// id. This precedes in_backlog, because the delivery that is still to come would not help.
	{
		name: "rival_message", kind: Reused, test: otherEvent,
		reason: "the stream has other content under its id",
	},
	// The comparison has found the event in the WAL that the slot has not confirmed. A relay will deliver it, so nobody
	// has to act. The backlog of a lost slot does not count.
	{
		name: "in_backlog", kind: Pending, test: inBacklog,
		reason: "the slot has yet to deliver it",
	},
	// The slot rule needs holes, and a complete comparison closes them, so that comparison left a note for each row
	// that it presumed. The note lapses if relay has since met another event with the id, because this row may be that
	// event's.
	{
		name: "presumed_before", kind: Presumed, test: presumedBefore,
		reason: "an earlier comparison has applied the slot rule",
	},
	// The row's event got a duplicate ack for the message of another event, or an earlier comparison has read such a
	// message. That message is gone, so only the note shows that the row's event was never stored.
	{
		name: "rival_noted", kind: Reused, test: says(Reused),
		reason: "its id was that of another event when it reached the stream",
	},
	// The event was stored, and then somebody purged it or the broker lost it. No later hole could hide a second copy,
	// so the stream certainly lacks the event.
	{
		name: "removed_receipt", kind: Removed, test: removed,
		reason: "it has a receipt, and nothing explains why the message is gone",
	},
	// The baseline lists the row, and the operator has declared that the rows from before the slot need not be sent. It
	// may go unless somebody has tried to send it since.
	{
		name: "released_baseline", kind: Accepted, test: releasedBaseline,
		reason: "its row existed before relay served the table, and the operator has abandoned such rows",
	},
	// When relay began to serve the table, it listed the rows that were already there. The slot never had their events,
	// so they are not missing. Nothing shows that anybody has delivered them either, so they stay.
	{
		name: "in_baseline", kind: Earlier, test: inBaseline,
		reason: "its row existed before relay served the table",
	},
	// The row is so recent that the slot may not have reached it, and the comparison has not waited for that. Evidence
	// may still arrive, so its absence means nothing yet.
	{
		name: "unconfirmed", kind: Pending, test: when(func(s *subject) bool { return s.Unconfirmed }),
		reason: "the slot has not confirmed its transaction",
	},
	// A relay has parked an event because the stream had another one with its id, and that message is gone now.
	// JetStream would store the row, but a consumer that remembers the id would drop it. So it is not missing, which a
	// repair would send.
	{
		name: "parked_as_reused", kind: Unknown, test: when(func(s *subject) bool { return s.ParkedAsReused }),
		reason: "relay has skipped an event because another one had this id, so a consumer would drop it unless it gets a new id",
	},
	// An event with the row's id was stored and is gone. Its checksums differ from the row's, or are not known. The row
	// may be that event's and have been updated, or be another event that was never stored, so neither deleting nor
	// sending is safe.
	{
		name: "ambiguous_id", kind: Unknown, test: when(func(s *subject) bool { return s.ambiguous }),
		reason: "an event with its id was stored and is gone, and may be another one",
	},
	// As for removed_receipt, but a hole follows the removed message. A repair may have stored the event there and have
	// been killed before its receipt, so sending it again could duplicate it.
	{
		name: "removed_before_hole", kind: Unknown, test: says(Removed),
		reason: "its message was removed, and it may have been stored again without a receipt",
	},
	// An earlier comparison found the row unknown, and noted that before it closed the holes. Without the note, no_hole
	// would now call the row missing. A receipt whose fate is unclear, and a note for an earlier row with the id, end
	// here as well.
	{
		name: "doubt_noted", kind: Unknown, test: says(Unknown), lacksReceipts: true, noted: true,
		reason: "the ledger's entry for its id does not prove that it was stored",
	},

	// No evidence. The slot has passed the row, or is gone.

	// Somebody compares a table before its first set-up, and neither server has a trace of a relay. No row can have
	// been relay's to deliver.
	{
		name: "never_served", kind: Earlier, test: when(func(s *subject) bool { return s.NeverServed }),
		reason: "no relay has served the table yet",
	},
	// A relay has parked the event as poison, and confirmed its transaction without storing it. That proves that it is
	// missing, unless a repair may since have stored the corrected row at a hole.
	{
		name: "parked", kind: Missing, test: when((*subject).skipped),
		reason: "relay has skipped it",
	},
	// As for older_than_slot, but the slot's record says that the rows from before the slot need not be sent.
	{
		name: "released_by_comment", kind: Accepted, test: when((*subject).releasedByComment),
		reason: "it predates the slot, and the operator has abandoned such rows",
	},
	// The slot is older than its ledger, so no baseline lists the rows that the table already had. The slot's record
	// stands in: the row's transaction began before the table joined the publication, and its created_at agrees. The
	// row stays.
	{
		name: "older_than_slot", kind: Earlier, test: when((*subject).olderThanSlot),
		reason: "its transaction and its created_at predate the slot",
	},
	// The row's transaction is younger than the slot, and its created_at is older. Either it is an old row that was
	// updated, which the operator has abandoned, or a backdated new one, for which the slot rule vouches. It may go in
	// both cases.
	{
		name: "settled_by_comment", kind: Presumed, test: when((*subject).settledByComment),
		reason: "the operator has abandoned the rows before the slot, and the slot has passed the others",
	},
	// The table has no baseline, and the slot's record cannot show that the row is relay's to deliver. The rules below
	// would call a pre-existing row missing, and a repair would then send what a former publisher has delivered.
	{
		name: "no_baseline", kind: Unknown, test: when((*subject).mayPredateSlot), lacksReceipts: true,
		reason: "nothing tells whether its row existed before relay served the table",
	},
	// The row was out of the table for a time, as in a detached partition, and the ledger has dropped or never written
	// the entries for rows of its age. It may have had a receipt, so the lack of one proves nothing.
	{
		name: "entries_expired", kind: Unknown, test: when(func(s *subject) bool { return s.Forgotten }),
		reason: "the table had no such row when the ledger began, or when the entries of its time expired",
	},
	// The slot has passed the row without delivering it, as after somebody advanced or recreated the slot. Every
	// message that the stream can have removed by itself has a receipt, and none is this row's. Sending it makes no
	// duplicate.
	{
		name: "no_hole", kind: Missing, test: when(func(s *subject) bool { return !s.holeAfter(0) }),
		reason: "the ledger or the stream accounts for every sequence, and none is its own",
	},
	// All holes are from before a leader wrote receipts. The row's transaction and its created_at are both younger than
	// the last of them, so its event cannot have been stored at one.
	{
		name: "after_holes", kind: Missing, test: when((*subject).afterHoles),
		reason: "it is younger than every message that is gone",
	},
	// A failover or a restore has taken the slot and the last receipts, which leaves holes. But this row was committed
	// afterwards, and the server has had no slot since, so no relay has ever seen it.
	{
		name: "after_fork", kind: Missing, test: when((*subject).afterFork), afterFork: true,
		reason: "it was committed after a promotion or a restart, on a server that has had no slot since",
	},
	// An earlier release, or a role without the ledger, delivered without receipts, and the messages have expired. The
	// slot confirms only what is stored, it has passed the row, and nothing has happened that could have made it skip
	// one.
	{
		name: "slot_rule", kind: Presumed, test: when((*subject).presumable),
		reason: "the slot passed it while no leader wrote receipts, and nothing has changed since",
	},
	// A message has expired whose receipt was never written or was lost. It may have been this row's event, or another
	// one. Deleting the row could lose an event and sending it could duplicate one, so it stays and is reported.
	{
		name: "hole", kind: Unknown, test: when(func(*subject) bool { return true }), lacksReceipts: true, atHole: true,
		reason: "it may have been stored at a sequence that has neither a message nor a receipt",
	},
}

// when makes a test of a condition that no single piece of evidence shows.
func when(holds func(*subject) bool) test {
	return func(s *subject) (int, bool) { return 0, holds(s) }
}

// says returns a test for whether the row has evidence of its own that says k.
func says(k Kind) test {
	return func(s *subject) (int, bool) { return s.own[k], s.own[k] != 0 }
}

func ownMessage(s *subject) (int, bool) { return s.message, s.message != 0 }

func otherEvent(s *subject) (int, bool) { return s.otherEvent, s.otherEvent != 0 }

func abandoned(s *subject) (int, bool) {
	return s.own[Accepted], s.own[Accepted] != 0 && s.own[Pending] == 0
}

func inBacklog(s *subject) (int, bool) { return s.own[Pending], s.own[Pending] != 0 && !s.SlotGone }

func presumedBefore(s *subject) (int, bool) {
	return s.own[Presumed], s.own[Presumed] != 0 && !s.Parked && !s.ambiguous
}

// removed is the test of the rule removed_receipt. It applies if the row's message was removed, unless a repair may
// have stored the event again and lost its receipt. That takes a hole after the removed message, or any hole if that
// message was in a former stream. Its number, like those in s.own, is 1 + an index in s.all, or 0 for no evidence.
func removed(s *subject) (int, bool) {
	by := s.own[Removed]
	if by == 0 {
		return 0, false
	}
	last := &s.all[by-1]
	// A later note that the row is unknown means that there was such a hole, and that a comparison has closed it.
	if doubt := s.own[Unknown]; doubt != 0 && s.all[doubt-1].Chunk > last.Chunk {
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
