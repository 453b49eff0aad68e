package history

import "time"

// Orphans are the slot's messages of which the database knows nothing: there is no row, no receipt, and no comparison
// that has accounted for them. They were committed on a history that this server does not share.
type Orphans struct {
	Events uint64
	// Reissued counts further messages without a receipt, whose ids now belong to rows with other content.
	Reissued uint64

	// The commit times span both kinds, since either can show a second primary.
	FirstCommit, LastCommit int64
	// Of the last one: it was sent from this cluster or a physical copy; and retention cannot explain that it has no
	// row.
	SameCluster, Unpruned bool
	// LastKnown is the last commit among the slot's other events.
	LastKnown int64
}

// Holes are the sequences that had left the stream without a receipt when the slot was lost. Each was the event of a
// row that now has no evidence, of a transaction that was rolled back, or of another publisher. There are none while
// there is a slot.
type Holes struct {
	First, Last uint64 // 0 if there is none
	Count       uint64 // at most
	End         int64  // all were stored before this time
	LastReceipt Receipt

	Recording    bool // every leader has written receipts, and the ledger was not erased or restored
	AfterHorizon bool // the audit had accounted for the stream before the comparison's part of it
	Shared       bool // the stream has other publishers

	// RowsInDoubt means that a row's verdict depends on the holes. BeforeFork counts the rows that may have been stored
	// at one, and were certainly committed before the fork.
	RowsInDoubt bool
	BeforeFork  uint64
}

// Receipt is the last event that the ledger has seen stored.
type Receipt struct {
	Sequence  uint64
	Committed int64
}

// RecentHoles reports whether the loss of the slot has opened all holes: they follow the audit's horizon, or the last
// receipt before a fork. Otherwise receipts were lost in some other way, and any number of old rows can be without
// evidence.
func (f Facts) RecentHoles() bool {
	followLastReceipt := f.Fork().At != 0 && f.Holes.First > f.Holes.LastReceipt.Sequence
	return f.Holes.Recording && (f.Holes.AfterHorizon || followLastReceipt)
}

// holesLag returns the time from the last commit that this database is known to have to the last hole.
func (f Facts) holesLag() time.Duration {
	return between(max(f.Holes.LastReceipt.Committed, f.Slot.ServedSince, f.Server.Replayed), f.Holes.End)
}

// rolledBackAtHoles returns how many of the holes can be events that were rolled back.
//
// A work queue keeps no message, so after a failover the only trace of such an event is a sequence without a receipt.
// It must follow the last receipt, and the last commit that this database has. The slot delivers in commit order, so
// the events of all rows from before the fork have taken holes before it.
func (f Facts) rolledBackAtHoles() uint64 {
	h := f.Holes
	if h.Last <= h.LastReceipt.Sequence || f.holesLag() <= -ClockSkew {
		return 0
	}
	trailing := min(h.Count, h.Last-h.LastReceipt.Sequence)
	return trailing - min(trailing, h.BeforeFork)
}
