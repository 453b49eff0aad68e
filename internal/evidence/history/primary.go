package history

import "time"

// primarySince returns since when the server takes writes, 0 if nothing tells. A standby is started long before its
// promotion, so the start stands in only where the slot's record shows that there was none.
func (f Facts) primarySince() int64 {
	neverPromoted := f.Slot.Recorded && f.Server.Timeline != "" && !f.promoted()
	if f.Server.Writable == 0 && neverPromoted {
		return f.Server.Started
	}
	return f.Server.Writable
}

// sentByAnotherPrimary reports whether the orphans show a second primary. watch means that they cannot decide it, and
// that the caller must watch for another event.
//
// Somebody restores a backup beside the original, and gives it the same stream. The copy then sees events that it does
// not know, and that were committed after it became a primary. Had it ever delivered as a primary itself, it would know
// an event from that time. Where the times cannot be compared, the original still shows itself by going on.
func (f Facts) sentByAnotherPrimary() (is, watch bool) {
	s := f.Orphans
	since := f.primarySince() // 0 if not known
	switch {
	case s.LastCommit == 0: // there are no orphans
		return false, false
	case f.Slot.Active && !f.Slot.Gone: // its own relay may have stored them since the rows were read
		return false, false
	case since != 0 && s.SameCluster:
		deliveredAsPrimary := max(s.LastKnown, f.Slot.ServedSince) >= since
		return since < s.LastCommit && s.Unpruned && !deliveredAsPrimary, false
	}
	// The times cannot be compared. If the slot is lost and the last orphan is recent, its sender may still be going
	// on.
	return false, f.Slot.Gone && between(s.LastCommit, f.Now) < ClockSkew
}

// filledByAnotherPrimary reports whether the holes show a second primary. They are all that a work queue keeps of the
// original's events. This server has had no slot since it became a primary, so only a repair of its own can have stored
// a message after that.
//
// If there was such a repair, or that time is not known, the caller must watch the stream, unless the holes are old.
func (f Facts) filledByAnotherPrimary() (is, watch bool) {
	if since := f.primarySince(); since != 0 && !f.Repairing {
		return since < f.Holes.End, false
	}
	return false, between(f.Holes.End, f.Now) <= ClockSkew
}

// LeaderServer is where a relay last led. It is stored in the outbox's database, so a copy of that has the original's.
type LeaderServer struct {
	Hosts    string    `json:"hosts"` // of the database URL
	Timeline string    `json:"timeline"`
	Started  time.Time `json:"started"` // of the server
}

// Restarted reports whether the database, or a copy of it, has been started since, and no relay has led there yet.
func (last LeaderServer) Restarted(now LeaderServer) bool {
	known := last.Hosts != "" && last.Timeline == now.Timeline // a promoted standby was started long before it took over
	return known && !last.Started.Equal(now.Started)
}

// Moved is Restarted under another address. The original keeps its address, and so is never in doubt.
func (last LeaderServer) Moved(now LeaderServer) bool {
	return last.Restarted(now) && last.Hosts != now.Hosts
}

// MayBeClone reports whether the caller must collect Delivered before a relay reads the slot.
//
// A server that was started from a disk snapshot has the slot, so no repair ever judges it. It has moved, and has found
// an idle slot. If that slot's name has delivered since the start all the same, the original has done so. The two can
// show the same evidence, each about the other, so only the address tells which is the copy.
func (f Facts) MayBeClone(last, now LeaderServer) bool {
	copiedSlot := f.Slot.Exists && !f.Slot.Active && f.Slot.Began < f.Server.Started
	return copiedSlot && last.Moved(now)
}

// IsSecondPrimary reports whether another writable host of the URL is a second primary, and not just another address of
// this one.
func (f Facts) IsSecondPrimary(other Facts) bool {
	sameHistory := other.Server.System == f.Server.System && other.Server.Timeline == f.Server.Timeline
	onlyItDelivers := other.Slot.Active && !f.Slot.Exists // as the original of a copy does
	return !sameHistory || onlyItDelivers
}
