package verdict

// Doubts decides what a repair does with the rows that the holes of a lost slot have left without evidence. Most of
// them were never sent, and the first few may have been: a failover loses the receipts of the last events, and a work
// queue keeps no message to read instead.
type Doubts struct {
	Holes  uint64 // at most
	Recent bool   // the loss of the slot has opened all of them
	Forked bool   // a promotion or a restart has followed the last delivery
	// RepeatableIDs means that some id is not a random UUID. One derived UUID in 32 looks like a random one, so all ids
	// count.
	RepeatableIDs bool
	// UpdatesLookNew means that no created_at tells a row that was inserted after the fork from one that was only
	// updated then.
	UpdatesLookNew bool

	AfterFork  uint64 // rows that no slot has seen
	AtHole     uint64 // rows that may have been stored
	BeforeFork uint64 // of the latter, those that were certainly committed before the fork
	Noted      uint64 // other unknown rows, which the ledger lists already
}

// Add counts a row if its rule is one of the three that leave a repair in doubt, and notes whether its id can repeat.
// randomID means that the id is a random UUID, and beforeFork that the row was certainly committed before the fork.
func (d *Doubts) Add(rule Rule, randomID, beforeFork bool) {
	if !randomID {
		d.RepeatableIDs = true
	}
	switch {
	case rule.AfterFork():
		d.AfterFork++
	case rule.AtHole():
		d.AtHole++
		if beforeFork {
			d.BeforeFork++
		}
	case rule.Noted():
		d.Noted++
	}
}

// Resends reports whether the replacement of a slot sends an unknown row unasked. The lost slot would have replayed it,
// too. Beside older holes that could be any row of the table, and so is left to the operator.
func (d *Doubts) Resends(rule Rule) bool { return d.Recent && rule.AtHole() }

// SettledByDuplicate reports whether a duplicate ack for a row in doubt proves that its event was stored. It does not
// if the application may have given the row the id of an event that the fork has rolled back.
func (d *Doubts) SettledByDuplicate(rule Rule, beforeFork bool) bool {
	inDoubt := d.Resends(rule) || rule.AfterFork()
	mayBeReissued := d.Forked && d.RepeatableIDs && !beforeFork
	return inDoubt && !mayBeReissued
}

// MayRepeat returns at most how many events a repair has stored a second time. unknown is the number of unknown rows
// that it has sent, and duplicates that of JetStream's duplicate acks.
func (d *Doubts) MayRepeat(unknown, duplicates uint64) uint64 {
	repeated := unknown
	// A row that seems to be from after the fork may be an older one that was stored at a hole, and updated since.
	if d.UpdatesLookNew {
		repeated += min(d.AfterFork, d.Holes)
	}
	if d.Recent && unknown <= d.AtHole { // each one that was stored before has taken a hole
		repeated = min(repeated, d.Holes)
	}
	// JetStream has not stored the duplicates again, so they are subtracted, down to 0 at the least.
	return repeated - min(repeated, duplicates)
}
