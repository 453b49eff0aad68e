package mark

import "time"

// LSN is a position in the WAL.
type LSN uint64

// Facts are all that [Assess] knows.
type Facts struct {
	Begin   *Begin // nil if the mark has no record of the slot
	Catalog Catalog
	Stream  Stream
}

// Begin is what the mark has recorded about the slot's begin.
type Begin struct {
	LSN      LSN // the slot delivers what commits from here on
	Start    LSN // the consistent point of the last slot that relay created
	At       time.Time
	Timeline string
	Identity Identity

	Stream        string // empty if no relay has recorded it
	StreamCreated time.Time

	// LedOn is the last timeline after Timeline on which a relay has led, and LedSince is since when.
	LedOn    string
	LedSince time.Time
	Seen     Sighting

	Gap     bool   // a gap was recorded
	Reason  string // for it; empty if another slot served the table before
	Settled bool   // no row from before the slot must be sent
	// Unproven means that a table may have left the publication before Identity was recorded.
	Unproven bool
}

// Sighting is where the slot stood before a write of the mark. It is zero if an earlier release has written the mark.
type Sighting struct {
	Timeline string
	LSN      LSN
	At       time.Time
}

// Identity names the cluster and the catalog rows of the publication. A change that is reverted still leaves another one.
type Identity struct {
	System      string            // empty if it is not known
	Publication uint32            // its OID
	Options     uint32            // the xmin of its row
	Members     map[string]uint32 // for each table, the OID of the row that publishes it
}

// Catalog is what PostgreSQL shows now.
type Catalog struct {
	Timeline string
	Identity Identity
	Slot     *Slot // nil unless a slot is ready
	// Recovered is where the server's recovery ended, 0 if it has started without one. It has inherited nothing beyond that.
	Recovered LSN

	HasPublication bool
	// ServedSince is since when the mark says that relay serves the first of its tables; zero if it has none.
	ServedSince time.Time
	Withholds   bool // the publication withholds rows of a table that relay has served
	LateChild   bool // an inheritance child was published after its creation, and no repair has compared it
	Untracked   bool // a table is published, but by no catalog row that Identity could name
	// HiddenCopy means that another role can write a copy of the mark that this role cannot read.
	HiddenCopy bool
	MayRecord  bool // this role can write the mark
	// StatisticsLag means that a slot can look unused for a moment after a relay has read it, as in PostgreSQL 14.
	StatisticsLag bool
}

// Slot is the replication slot.
type Slot struct {
	Confirmed LSN
	Active    bool
	// UnusedSince is set if the slot has sent no transaction since then, by the server's statistics.
	UnusedSince *time.Time
}

// Stream is what the stream shows now. It is zero if the stream was not asked, and then no rule about it applies.
type Stream struct {
	Name    string
	Created time.Time
	Oldest  time.Time // when it stored its oldest message; zero if it has none
	Newest  Event     // zero unless its newest message is of this slot
}

// Event is an event in the stream.
type Event struct {
	System    string // of the cluster that committed it
	FromSlot  bool   // a slot of this name has sent it, and not a repair beside that slot
	CommitLSN LSN
	Committed time.Time
	// Repaired is when a repair has stored it, and otherwise zero. Committed may then be the row's created_at, which can be any time.
	Repaired time.Time
}
