package history

import (
	"time"

	"github.com/relay/relay/internal/evidence/verdict"
)

// ClockSkew is how far the clocks of applications, PostgreSQL and NATS are assumed to be apart at most.
const ClockSkew = time.Minute

// Facts are all that [Assess] knows. A part that was not collected is zero, and is then no sign of anything.
type Facts struct {
	Now     int64 // by PostgreSQL's clock
	Server  Server
	Slot    Slot
	Holes   Holes
	Orphans Orphans

	// Delivered is the commit time of the newest event that this cluster's slot has sent: see [Facts.MayBeClone].
	Delivered int64
	// Repairing means that an interrupted repair from this server may have stored events without their receipts.
	Repairing bool
}

// Slot is what the catalog and the slot's record say about the slot.
type Slot struct {
	Exists, Active bool
	Gone           bool // it will deliver nothing more: it is missing, invalidated or stale, or is being replaced

	Recorded    bool // the record says where the slot begins
	Began       int64
	Timeline    string // on which it began
	LedOn       string // the last later timeline on which a relay has led
	ServedSince int64  // since when relay serves its tables
}

// History is what the facts say about this database's past.
type History struct {
	Fork verdict.Fork
	// RolledBack is the most events that the stream can have had, and this database has not. Named counts those among
	// them whose messages the stream still has.
	RolledBack, Named uint64
	// Restored means that no promotion explains the named events.
	Restored bool
	// Lag is how far this database was behind the one that committed the rolled-back events.
	Lag time.Duration

	// SecondPrimary means that another server delivered while this one was already a primary. A failover or a restore
	// only loses earlier transactions, so this server is a copy, or one of two primaries.
	SecondPrimary bool
	// Where the facts cannot decide that, the caller must watch the stream. There is a second primary if WatchEvents is
	// set and a newly committed event of the slot arrives, or if WatchSequence is set and the stream keeps growing.
	WatchEvents, WatchSequence bool
}

// Assess derives from the facts where this server's history has forked, how many stored events were rolled back, and
// whether there is a second primary. The orphans, which are the slot's messages that the database does not know, give
// the rolled-back events that can be named. After a fork, the holes add those whose messages are gone. Either can also
// show a second primary.
func Assess(f Facts) History {
	h := History{Fork: f.Fork()}
	if s := f.Orphans; s.Events > 0 {
		// A message whose id was issued again seems to have a row, so Events does not count it. It is rolled back, too.
		h.Named = s.Events + s.Reissued
		h.Restored = !f.promoted()
		h.Lag = between(s.FirstCommit, s.LastCommit)
	}
	h.RolledBack = h.Named
	h.SecondPrimary, h.WatchEvents = f.sentByAnotherPrimary()
	// In a shared stream the holes are mostly those of other publishers, which matter only if they leave a row in
	// doubt.
	holesCount := h.Fork.At != 0 && (f.Holes.RowsInDoubt || !f.Holes.Shared)
	if holesCount {
		h.RolledBack += f.rolledBackAtHoles()
		// An interrupted repair leaves holes of its own. They are recent whatever the server has lost, so they say
		// nothing about the lag.
		if !f.Repairing {
			h.Lag = max(h.Lag, f.holesLag())
		}
		filled, watch := f.filledByAnotherPrimary()
		h.SecondPrimary = h.SecondPrimary || filled
		h.WatchSequence = watch
	}
	// Delivered is collected only if this server's slot may be an idle copy. An event that has committed since this
	// server started was then sent by the original.
	h.SecondPrimary = h.SecondPrimary || f.Delivered > f.Server.Started
	return h
}

func between(from, to int64) time.Duration { return time.Duration(to-from) * time.Microsecond }

// lowest keeps the minimum of the values in low, where 0 means that there has been none yet.
func lowest[T int64 | uint64](low *T, value T) {
	if *low == 0 || value < *low {
		*low = value
	}
}
