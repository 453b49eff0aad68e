package verdict

// The rules in this file cover the time before a leader wrote receipts: an earlier release, or a role without access to
// the ledger. Transaction ids decide here. created_at can only veto, which leaves a row unknown.

// SlotRule has the facts by which the slot's position can stand in for receipts. Times are Unix microseconds.
type SlotRule struct {
	// Inherited means that the slot is older than its ledger, and that the slot's record says where it begins.
	Inherited bool
	// SameMembers means that the publication has had the tables ever since.
	SameMembers bool
	// Released means that the operator has abandoned the rows from before the slot.
	Released bool
	// Declared means that the operator has said so in so many words. Released also holds if relay has found no such
	// row.
	Declared bool
	// Continuous means that cluster, timeline, publication and stream are unchanged, and that no gap is recorded.
	Continuous bool

	HolesEnd int64 // every message that is gone was stored before this time
	// ExpiredUntil is the time up to which the stream's limits can explain that a message is gone; 0 if they explain
	// nothing.
	ExpiredUntil int64
	Now          int64
}

// Table is what the slot rule knows about a row's table.
type Table struct {
	Baseline  bool  // the ledger lists all rows from before relay served the table
	Served    int64 // since when it has, by the slot's record; 0 if not known
	Published bool
	Undated   bool // it has no created_at
	Zoneless  bool // created_at may be the local time of any zone
}

// Age places a row's transaction. Neither of the first two holds if the other transaction is not known.
type Age struct {
	BeforeJoin bool // it began before the table joined the publication
	AfterJoin  bool
	AfterHoles bool // it began after that of a row whose message follows all holes
}

// byComment reports whether the slot's record, which is kept in the publication's comment, must stand in for the
// table's baseline, and can.
func (s *subject) byComment() bool {
	return !s.Table.Baseline && s.Slot.Inherited && s.Table.Served != 0
}

// beforeJoin reports whether the row is older than its table's membership. After a table has rejoined, that says
// nothing.
func (s *subject) beforeJoin() bool { return s.Slot.SameMembers && s.Age.BeforeJoin }

func (s *subject) olderThanSlot() bool {
	return s.byComment() && s.beforeJoin() && s.Created < s.Table.Served
}

func (s *subject) releasedByComment() bool { return s.olderThanSlot() && s.Slot.Released }

// owed reports whether the row is known to be relay's to deliver.
func (s *subject) owed() bool {
	if !s.byComment() {
		return s.Table.Baseline
	}
	sinceServed := s.Created >= s.Table.Served || s.Table.Undated && s.Slot.Released
	return sinceServed && !s.beforeJoin()
}

// mayPredateSlot holds if the table may have had the row before relay served it. Without a baseline, a backdated row
// and a pre-existing row that was updated look the same.
func (s *subject) mayPredateSlot() bool { return !s.owed() }

// settledByComment holds for a row that may predate the slot, if it could be deleted both as an old row and as a new
// one.
func (s *subject) settledByComment() bool {
	undecided := s.byComment() && !s.beforeJoin() && !s.owed()
	return undecided && s.Slot.Released && s.presumable()
}

func (s *subject) afterHoles() bool {
	datedAfter := !s.Table.Zoneless && s.Slot.HolesEnd < s.Created && s.Created <= s.Slot.Now
	return s.Unrecorded && s.Age.AfterHoles && datedAfter
}

// presumable reports whether the slot must have delivered the row, and whether the stream's limits explain that it is
// gone.
func (s *subject) presumable() bool {
	slotSentIt := s.Table.Published && s.Age.AfterJoin && !s.SlotGone
	onlyOldHoles := s.Hole != 0 && s.Unrecorded
	mayHaveExpired := s.Slot.ExpiredUntil != 0 && s.Created <= min(s.Slot.ExpiredUntil, s.Slot.HolesEnd)
	return s.Slot.Continuous && slotSentIt && onlyOldHoles && mayHaveExpired
}
