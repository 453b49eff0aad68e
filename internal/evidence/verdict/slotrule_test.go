package verdict

import "testing"

// upgraded returns a row that a slot has passed before its ledger began. relay has served the table since an hour before the row,
// the stream has since removed messages by age, and nothing else has changed.
func upgraded() *scene {
	return &scene{
		Row: Row{Created: noon, Table: Table{Served: noon - hour, Published: true}, Age: Age{AfterJoin: true}},
		Past: Past{Hole: 1, Forgetful: true, Unrecorded: true, Slot: SlotRule{
			Inherited: true, SameMembers: true, Continuous: true, ExpiredUntil: noon + hour, HolesEnd: noon + 2*hour, Now: noon + 9*hour,
		}},
	}
}

// Without a baseline, the slot's record must tell relay's rows from those that the table had before.
func TestWhoseRowItIsWithoutABaseline(t *testing.T) {
	t.Parallel()
	older := func(s *scene) { s.Created, s.Age = noon-2*hour, Age{BeforeJoin: true} }
	backdated := func(s *scene) { s.Created = noon - 2*hour }
	undated := func(s *scene) { s.Created, s.Table.Undated = 0, true }
	play(t, upgraded, []scenario{
		{"the row was written while relay served the table", "slot_rule", func(*scene) {}},
		{"the ledger is as old as the slot, and has lost its baseline", "no_baseline", func(s *scene) { s.Slot.Inherited = false }},
		{"the record does not say since when relay serves the table", "no_baseline", func(s *scene) { s.Table.Served = 0 }},

		{"the table had the row before", "older_than_slot", older},
		{"the operator has given such rows up", "released_by_comment", func(s *scene) { older(s); s.Slot.Released = true }},
		{"the table has joined the publication a second time, perhaps after the row", "no_baseline", func(s *scene) {
			older(s)
			s.Slot.SameMembers = false
		}},
		{"the transaction is older than the slot, but created_at is not", "no_baseline", func(s *scene) { s.Age = Age{BeforeJoin: true} }},
		{"a frozen transaction id seems both older and younger, which releases nothing", "no_baseline", func(s *scene) {
			s.Age.BeforeJoin, s.Slot.Released = true, true
		}},
		{"a baseline has been taken since, and does not list the row", "hole", func(s *scene) { older(s); s.Table.Baseline = true }},

		{"the row is backdated, or is an old one that was updated", "no_baseline", backdated},
		{"old rows are given up and new ones presumed, so it may go in both cases", "settled_by_comment", func(s *scene) {
			backdated(s)
			s.Slot.Released = true
		}},
		{"old rows are given up, but no message is gone, so a new one would be missing", "no_baseline", func(s *scene) {
			backdated(s)
			s.Slot.Released, s.Hole = true, 0
		}},
		{"old rows are given up, but the record does not date the table", "no_baseline", func(s *scene) {
			s.Slot.Released, s.Table.Served = true, 0
		}},
		{"old rows are given up, and this is a new one", "slot_rule", func(s *scene) { s.Slot.Released = true }},

		{"without created_at, the row may be an old one that was updated", "no_baseline", undated},
		{"without created_at, and old rows are given up", "slot_rule", func(s *scene) { undated(s); s.Slot.Released = true }},
		{"likewise, but the stream has no limit that explains a gone message", "hole", func(s *scene) {
			undated(s)
			s.Slot.Released, s.Slot.ExpiredUntil = true, 0
		}},
	})
}

// A row is younger than every hole only if its transaction and its created_at both say so.
func TestRowsAfterTheHoles(t *testing.T) {
	t.Parallel()
	young := func() *scene {
		s := upgraded()
		s.Created, s.Age.AfterHoles = noon+3*hour, true
		return s
	}
	play(t, young, []scenario{
		{"the slot has skipped a recent row", "after_holes", func(*scene) {}},
		{"an old transaction has dated the row ahead", "hole", func(s *scene) { s.Age.AfterHoles = false }},
		{"an old row was updated", "slot_rule", func(s *scene) { s.Created = noon }},
		{"created_at is in the future", "hole", func(s *scene) { s.Created = noon + 10*hour }},
		{"created_at may be a local time east of UTC", "hole", func(s *scene) { s.Table.Zoneless = true }},
		{"a hole is of the time of receipts, when a repair may have stored any row", "hole", func(s *scene) { s.Unrecorded = false }},
	})
}
