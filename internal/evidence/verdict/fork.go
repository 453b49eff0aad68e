package verdict

// Fork is where this server's own history begins: its promotion, or else its start, which may have been a restore. It
// is zero unless the slot is gone and no relay has delivered from the server since. Times are Unix microseconds.
type Fork struct {
	// At is no earlier than the last commit that the server has from its predecessor or its backup.
	At int64
	// Exact means that it is also earlier than the server's first own commit.
	Exact bool
}

// commitSkew allows for a transaction that reads the clock before another one, and writes its commit record after it.
const commitSkew = 100_000

// BeforeFork reports whether the row was certainly committed before a fork. Its id is then not that of a rolled-back
// event.
func (r *Row) BeforeFork(f Fork) bool {
	return f.Exact && r.Committed != 0 && r.Committed <= f.At
}

// afterFork reports whether the row was inserted after the fork, so that no slot has ever seen it.
//
// An update renews the commit time, so created_at must agree if it can be compared. And an interrupted repair may have
// sent the row, so it must be younger than every hole.
func (s *subject) afterFork() bool {
	// The row must be younger than this time. HolesEnd is when the last absent message was stored at the latest.
	after := max(s.Fork.At+commitSkew, s.Slot.HolesEnd)
	createdAfter := !s.Table.Zoneless && after < s.Created && s.Created <= s.Slot.Now
	switch {
	case s.Fork.At == 0: // there is no fork
		return false
	case s.Committed == 0: // the commit time is not known
		return createdAfter
	}
	// Without a created_at in a known time zone the commit time decides alone, and an updated row counts as new.
	commitTimeAlone := s.Table.Undated || s.Table.Zoneless
	return s.Committed > after && (createdAfter || commitTimeAlone)
}
