package verdict

// Entries is what the ledger has on a row.
type Entries struct {
	Receipt bool // for the sequence of the evidence that has decided, and no recorded loss voids it
	Notes   [Kinds]bool
}

// Scope is how much a comparison has seen.
type Scope struct {
	Final         bool // every row, in one snapshot
	BeyondHorizon bool // every row that the audit has not verified
}

// NeedsEntry reports whether the ledger must get an entry for a verdict, which could not be reached again once the
// message is gone or the holes are closed. by is the evidence that has decided, zero if there is none, and has is what
// the ledger has on the row already.
//
// Every comparison may note facts about the stream. Only one that has seen every row may note what follows from the
// absence of evidence, and only one that is about to close the holes must note the rows that they leave in doubt.
func (s Scope) NeedsEntry(kind Kind, by Evidence, has Entries, past *Past) bool {
	notesDoubt := (s.Final || s.BeyondHorizon) && !has.Notes[Unknown]
	switch kind {
	case Stored: // a message that was read gets the receipt that it lacks
		return by.Source == Message && !has.Receipt
	case Removed: // without a note, the receipt's message would be taken for expired sooner or later
		return by.Source == Receipt && has.Receipt
	case Accepted, Presumed, Earlier:
		return s.Final && by == Evidence{} // no note has decided, so the ledger has none yet
	case Reused:
		return s.Final && !has.Notes[Reused]
	case Unknown:
		return notesDoubt
	case Pending: // the slot will send it again, but it may have been stored at a hole, too
		return notesDoubt && past.Hole != 0 && past.Forgetful
	default:
		return false
	}
}
