package audit

import "time"

const (
	routinePause = 24 * time.Hour  // from the start of one sweep to the next
	faultyPause  = time.Hour       // while events are missing or unknown, which the application may have deleted since
	staleAfter   = 2 * time.Minute // that a pass may be late; a backlog postpones one for far less
)

// occasion is what decides whether a sweep starts.
type occasion struct {
	since    time.Duration // the time since the last sweep began
	holes    bool          // the ledger has yet to begin, or lacks receipts
	barred   bool          // the operator has turned off the sweeps of a table of this size
	auditOff bool
	unprobed bool // no index tells when a segment of the ledger may expire
	cheap    bool // the table is so small that a sweep is its only pass
	changed  bool // a sweep could learn something new
	sign     bool // of trouble, since the start of the last sweep
	faulty   bool // events are missing or unknown
}

// due reports whether a sweep must begin. The first case that applies decides, and without any a sweep is due once in
// routinePause.
func (o occasion) due() bool {
	switch {
	case o.holes: // until they are closed, a missing event counts as unknown
		return true
	case o.barred: // the operator has turned off the sweeps of large tables
		return false
	case o.auditOff: // a sweep then serves only to let segments expire for which no index can tell
		return o.unprobed && o.since > routinePause
	case o.sign, o.cheap && o.changed: // a sign of trouble, or a change in a table whose only passes are sweeps
		return true
	case o.faulty: // the application may have deleted the faulty rows since
		return o.since > faultyPause
	}
	return o.since > routinePause
}

// overdue reports whether an audit that last did all its work at done, and pauses for every, has stalled.
func overdue(done, now time.Time, every time.Duration) bool {
	return now.Sub(done) > every+staleAfter
}
