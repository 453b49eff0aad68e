package verdict

import (
	"cmp"
	"slices"
)

// Test is what it takes for a message or a receipt to count for a row.
type Test uint8

// The tests.
const (
	ByID                Test = iota // nothing suggests a second event with the id, so an updated row keeps its evidence
	ByPayload                       // another publisher has its own subjects
	ByPayloadAndSubject             // the id may be that of several events
)

// candidate is a message or a receipt, with all that is known about its id.
type candidate struct {
	*subject
	*Evidence
	receipt *Evidence // that describes the event; nil if the ledger has none
}

// ownershipRules choose the test. The first that applies wins, and if none does, the id is enough. A comparison of
// content is always safe for the row's event, but calls the id reused if the application has merely updated the row.
var ownershipRules = []struct { //nolint:gochecknoglobals // constant
	applies func(candidate) bool
	test    Test
}{
	// relay has seen the id twice, or has parked an event with it. Rows of one transaction have the same created_at, so
	// a stamp may fit both of them, and only the content tells them apart.
	{candidate.contested, ByPayloadAndSubject},
	// The ordinary case: the receipt has the checksum of this row's created_at, so it was written from this row's own
	// ack. Later updates of the payload do not matter.
	{candidate.hasRowsStamp, ByID},
	// The receipt lacks this row's stamp, but the id is a random UUID under a unique index. An application does not
	// draw such an id twice, so it is the same row, and somebody has changed its created_at.
	{candidate.onlyEventWithID, ByID},
	// The receipt has another stamp, and the id can repeat. Either it was written for a deleted row with this id, or
	// somebody has changed created_at.
	{candidate.stamped, ByPayloadAndSubject},
	// A restore or a promotion takes rows and receipts back, and the application issues their ids again. The stream
	// still has the message of the first event, now without a receipt, and the new row must not borrow it.
	{candidate.mayBeRolledBack, ByPayloadAndSubject},
	// Another publisher has stored a message with the id, and no comparison has matched it yet. Whoever may publish can
	// use any id, so the payload must show that it is the row's event.
	{candidate.unexplainedForeign, ByPayload},
	// No stamp names the row, and its created_at is after the event's commit. The row may be a later one that has taken
	// the id, as after the restart of a sequence.
	{candidate.olderThanRow, ByPayloadAndSubject},
	// The row's created_at is long before the event's commit, so the application sets that column itself. After a
	// restore, a new row can take the id of a rolled-back event, and still have a created_at before that event's
	// commit. The rule above would then miss that the id is reused.
	{candidate.backdatedRow, ByPayloadAndSubject},
}

// TestFor returns how the evidence at an index must be compared with the row.
func TestFor(row *Row, all []Evidence, past *Past, index int) Test {
	return (&subject{Row: row, Past: past, all: all}).testFor(&all[index])
}

// MatchChecksums compares a row's content with that of the evidence at an index, as far as the receipts know it.
func MatchChecksums(all []Evidence, index int, row Content, test Test) Match {
	// A message has no checksums of its own, so they come from a receipt that was written for it.
	known := all[index].Content
	for i := range all {
		if all[i].describes(&all[index]) {
			known = cmp.Or(known, all[i].Content)
		}
	}
	switch {
	case known == Content{}:
		return Incomparable
	case known == row, test == ByPayload && known.Payload == row.Payload:
		return Same
	}
	return Different
}

// testFor returns how a piece of evidence must be compared with the row in order to count as its own. For a message or
// a receipt, the first ownership rule that applies decides. Any other evidence counts by its id.
func (s *subject) testFor(e *Evidence) Test {
	if e.Source != Message && e.Source != Receipt {
		return ByID
	}
	// The rules ask about the receipt that was written for this event, so that is looked up first.
	c := candidate{subject: s, Evidence: e}
	for i := range s.all {
		r := &s.all[i]
		// Among the receipts of one message, one with this row's stamp replaces any other, and any replaces one without
		// a stamp.
		better := c.receipt == nil || r.Stamp == s.Row.Stamp || c.receipt.Stamp == 0
		if r.describes(e) && better {
			c.receipt = r
		}
	}
	for _, rule := range ownershipRules {
		if !rule.applies(c) {
			continue
		}
		// Another publisher has its own subjects, so only the payload is compared, unless the id is contested.
		if e.Foreign && !c.contested() {
			return min(rule.test, ByPayload) // the tests ascend in strictness
		}
		return rule.test
	}
	return ByID
}

// contested reports whether there is a sign of a second event with the id: one was parked, another row has the id, the
// event is too late to be a read row's for certain, the ledger notes a reuse, or the slot has another commit with it.
func (c candidate) contested() bool {
	if c.Parked || c.Shared || c.Late {
		return true
	}
	return slices.ContainsFunc(c.all, func(other Evidence) bool {
		return other.is(Note, Reused) || other.Source == Backlog && other.Committed != c.Committed
	})
}

func (c candidate) stamped() bool { return c.receipt != nil && c.receipt.Stamp != 0 }

func (c candidate) hasRowsStamp() bool { return c.stamped() && c.receipt.Stamp == c.Row.Stamp }

func (c candidate) onlyEventWithID() bool { return c.Unrepeatable && c.receipt != nil }

func (c candidate) mayBeRolledBack() bool {
	// Otherwise the slot is about to replay this very event, and its receipt is yet to come.
	return c.Doubted && c.receipt == nil && !c.has(Backlog, Pending)
}

// unexplainedForeign holds for another publisher's message without a receipt. It exempts the rows that a polling job
// has published before relay served the table.
func (c candidate) unexplainedForeign() bool {
	preexisting := c.NeverServed || c.has(Note, Earlier)
	return c.Foreign && c.receipt == nil && !preexisting
}

// olderThanRow holds for an event that committed before the row's created_at. It exempts a UUID on an undisturbed
// history, where a clock that is ahead is far more likely than a repeated id.
func (c candidate) olderThanRow() bool {
	return c.Created > c.Committed && (!c.UUID || c.Disturbed)
}

// Times in microseconds.
const (
	longestTransaction = 10 * 60 * 1_000_000 // from created_at to the commit; beyond it a row counts as backdated
	westernmostZone    = 12 * 3600 * 1_000_000
)

// backdatedRow holds if the row's created_at is long before the event's commit, the event has no receipt, and a restore
// or a promotion may have let the id be issued again. Neither a receipt nor created_at can then tell the event's row
// from a later one with its id.
func (c candidate) backdatedRow() bool {
	timed := c.Created != 0 && !c.Repair && !c.Foreign // such messages do not tell when the row was committed
	created := c.Created
	if c.Table.Zoneless { // a local time west of UTC only looks old
		created += westernmostZone
	}
	backdated := timed && c.Committed-created > longestTransaction
	mayBeReissued := c.Disturbed && !c.RandomID // only a restore or a promotion takes ids back, and never a random one
	return backdated && mayBeReissued && c.receipt == nil
}

// mayBeAboutRow reports whether a piece of evidence can be about this row, and is not a note for another row with its
// id. The notes of the operator, the slot rule and the baseline name no event. They have their row's created_at in
// Committed, and only that tells their row from a later one.
func (s *subject) mayBeAboutRow(piece *Evidence) bool {
	switch piece.Says {
	case Accepted, Presumed:
		return piece.Committed == s.Created
	case Earlier:
		// The column or its type may have changed since the baseline. So it is enough that the row is older than the
		// baseline, or that any such note has its created_at or none. A false baseline counts for no row.
		listed := func(e Evidence) bool { return e.is(Note, Earlier) && (e.Committed == s.Created || e.Committed == 0) }
		return !s.FalseBaseline && (s.BeforeBaseline || slices.ContainsFunc(s.all, listed))
	default:
		return true
	}
}
