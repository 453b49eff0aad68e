package slot

import (
	"cmp"
	"slices"
	"time"

	"github.com/relay/relay/outbox"
)

// Sent is an event in the stream.
type Sent struct {
	Origin      outbox.Origin
	Position    outbox.Position
	CommittedAt time.Time
}

// Continuity compares the present with the record of the slot's begin. sameMembers means that the publication has had
// its tables ever since. broken is why the slot may have passed events without storing them in s.Stream, "" if nothing
// has changed. Unlike [State.Gap], it needs no sign of a loss: a lack of proof is enough.
func (s State) Continuity(cfg Config) (sameMembers bool, broken string) {
	a := s.past(cfg).assess()
	return a.sameMembers, a.broken.text
}

// Gap returns why events may be in the table only until a repair, "" if nothing suggests that.
func (s State) Gap(cfg Config) string { return s.past(cfg).assess().gap.text }

// NewGap is the part of [State.Gap] that a relay must record before it publishes.
func (s State) NewGap(cfg Config) string { return s.past(cfg).assess().newGap.text }

// Stale reports whether the slot predates the last one that relay created, as one that a former primary has kept does.
// Reading it would replay what its successor has delivered.
func (s State) Stale(cfg Config) bool { return s.past(cfg).stale() }

// Replaced reports whether somebody has dropped the slot and made it again, which PostgreSQL does not tell. The proof
// is an event in the stream that another slot of this name has sent. Either it is older than the record of the slot's
// begin: the publication was made again, too. Or it is younger, but by the server's statistics the slot has not sent
// any transaction yet, although it begins behind that event. The statistics say nothing about an event from before a
// crash or a promotion.
func (s State) Replaced(cfg Config, from outbox.Origin, sent outbox.Position, committed time.Time) bool {
	s.Newest = Sent{Origin: from, Position: sent, CommittedAt: committed}
	return s.past(cfg).sentByAnother()
}

// Recreated is [State.Replaced] for s.Newest. It also holds for an unused slot that is past its [Sighting], or past the
// LSN at which the server was promoted.
func (s State) Recreated(cfg Config) bool { return s.past(cfg).recreated() }

// MovedUnread reports whether the slot is not where relay created it, although by the server's statistics it has
// decoded no transaction. It is then a standby's copy, has lost its statistics in a crash, or was recreated. Reading it
// erases that sign.
func (s State) MovedUnread(cfg Config) bool {
	begin, _ := s.Begin(cfg)
	confirmed, ready := s.confirmed()
	return ready && s.Slot.UnusedSince != nil && confirmed != begin.Start
}

// createdInOrder reports whether the record proves that this very publication predates all that the slot has yet to
// decode.
func (s State) createdInOrder(cfg Config) bool {
	begin, recorded := s.Begin(cfg)
	samePublication := recorded && begin.StartPublication == s.Publication.catalog().OID && cmp.Or(begin.Identity.System, s.SystemID) == s.SystemID
	confirmed, ready := s.confirmed()
	return samePublication && ready && confirmed >= begin.Start
}

func (s State) past(cfg Config) past { return s.pastBy(cfg, s.Publication.record()) }

// pastBy collects the facts from which [past.assess] finds gaps: what the record m says about the slot, and what s
// shows now. m may be a record that is being changed, and need not be the one that s has read.
func (s State) pastBy(cfg Config, m Mark) past {
	p := past{slot: cfg.Slot, now: s, identity: Identity{System: s.SystemID}}
	p.begin, p.recorded = m.Slots[cfg.Slot]
	if s.Publication == nil {
		return p
	}
	p.identity = s.identity()
	p.servedSince = m.firstServed()
	p.withholds = s.withholds(cfg, m)
	p.lateChild = s.unaccounted(cfg)
	// A published table without a catalog row of its own or of its schema could leave and return unnoticed.
	p.untracked = !s.Publication.AllTables && slices.ContainsFunc(s.Tables, func(t Table) bool {
		return t.Published && p.identity.Members[t.Name.String()] == 0
	})
	c := s.Publication.catalog()
	// Another role may write the record's copy in relay_state alone, and this role cannot read that copy.
	p.hiddenCopy = c.Delegated && !c.Access.Read
	p.mayRecord = s.Publication.MayRecord()
	return p
}
