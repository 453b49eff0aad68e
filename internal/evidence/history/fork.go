package history

import (
	"strconv"

	"github.com/relay/relay/internal/evidence/verdict"
)

// Fork returns when this server's own history begins: at its promotion, or else at its start, which may have been a
// restore. It is zero unless that follows the last delivery. It is also zero without holes, since only they make a
// row's side of the fork matter.
func (f Facts) Fork() verdict.Fork {
	// A promotion raises the timeline. led is the last one on which the slot is known to have been created or read.
	server := timelineNumber(f.Server.Timeline)
	led := timelineNumber(max(f.Slot.Timeline, f.Slot.LedOn))
	promotedSinceLed := led != 0 && server > led
	// A restore leaves no trace but a restart. Only a ledger that has been recording shows that nothing was delivered
	// since.
	restartedSinceLed := f.Holes.Recording && f.Slot.Recorded && max(f.Holes.LastReceipt.Committed, f.Slot.Began) < f.Server.Started
	switch {
	case f.Holes.Last == 0: // there are no holes
	case promotedSinceLed && f.Server.Replayed != 0:
		// The standby has everything up to the last commit that it replayed. After two promotions that is the time of
		// the second.
		return verdict.Fork{At: f.Server.Replayed, Exact: server == led+1}
	case promotedSinceLed:
		// It has replayed no commit since its start, which may have followed the promotion.
		return verdict.Fork{At: f.Server.Started}
	case restartedSinceLed:
		return verdict.Fork{At: f.Server.Started, Exact: true}
	}
	return verdict.Fork{}
}

// promoted reports whether the timeline has changed since the slot began.
func (f Facts) promoted() bool { return f.Slot.Recorded && f.Slot.Timeline != f.Server.Timeline }

// timelineNumber returns 0 for a timeline that is not known.
func timelineNumber(hexadecimal string) int64 {
	n, _ := strconv.ParseInt(hexadecimal, 16, 64)
	return n
}
