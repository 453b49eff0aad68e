package slot

import (
	"cmp"
	"slices"
	"time"

	"github.com/relay/relay/internal/mark"
	"github.com/relay/relay/outbox"
)

// Sent is an event in the stream.
type Sent struct {
	Origin      outbox.Origin
	Position    outbox.Position
	CommittedAt time.Time
}

// Continuity compares the present with the record of the slot's begin. sameMembers means that the publication has had its
// tables ever since. broken is why the slot may have passed events without storing them in s.Stream, "" if nothing has changed.
// Unlike [State.Gap], it needs no sign of a loss: a lack of proof is enough.
func (s State) Continuity(cfg Config) (sameMembers bool, broken string) {
	a := s.assess(cfg)
	return a.SameMembers, a.Broken.Text
}

// Gap returns why events may be in the table only until a repair, "" if nothing suggests that.
func (s State) Gap(cfg Config) string { return s.assess(cfg).Gap.Text }

// NewGap is the part of [State.Gap] that a relay must record before it publishes.
func (s State) NewGap(cfg Config) string { return s.assess(cfg).NewGap.Text }

// Stale reports whether the slot predates the last one that relay created, as one that a former primary has kept does.
// Reading it would replay what its successor has delivered.
func (s State) Stale(cfg Config) bool { return s.assess(cfg).Stale }

// Replaced reports whether somebody has dropped the slot and made it again, which PostgreSQL does not tell. The proof is
// an event in the stream that another slot of this name has sent. Either it is older than the note of the slot's begin:
// the publication was made again, too. Or it is younger, but by the server's statistics the slot has not sent any
// transaction yet, although it begins behind that event. The statistics say nothing about an event from before a crash or
// a promotion.
func (s State) Replaced(cfg Config, from outbox.Origin, sent outbox.Position, committed time.Time) bool {
	s.Newest = Sent{Origin: from, Position: sent, CommittedAt: committed}
	return s.assess(cfg).SentByAnother
}

// Recreated is [State.Replaced] for s.Newest. It also holds for an unused slot that is past its [Sighting], or past the LSN at
// which the server was promoted.
func (s State) Recreated(cfg Config) bool { return s.assess(cfg).SlotRecreated }

// MovedUnread reports whether the slot is not where relay created it, although by the server's statistics it has decoded no
// transaction. It is then a standby's copy, has lost its statistics in a crash, or was recreated. Reading it erases that sign.
func (s State) MovedUnread(cfg Config) bool {
	begin, _ := s.Begin(cfg)
	confirmed := s.confirmed()
	return confirmed != nil && s.Slot.UnusedSince != nil && JSONLSN(*confirmed) != begin.Start
}

// createdInOrder reports whether the mark proves that this very publication predates all that the slot has yet to decode.
func (s State) createdInOrder(cfg Config) bool {
	begin, marked := s.Begin(cfg)
	samePublication := marked && begin.StartPublication == s.Publication.catalog().OID && cmp.Or(begin.Identity.System, s.SystemID) == s.SystemID
	confirmed := s.confirmed()
	return samePublication && confirmed != nil && JSONLSN(*confirmed) >= begin.Start
}

func (s State) assess(cfg Config) mark.Assessment {
	var m Mark
	if s.Publication != nil {
		m = s.Publication.sharedMark()
	}
	return s.assessBy(cfg, m)
}

// assessBy collects the facts for package mark, which has the rules.
func (s State) assessBy(cfg Config, m Mark) mark.Assessment {
	f := mark.Facts{Catalog: s.catalogFacts(cfg, m), Stream: mark.Stream{
		Name: s.Stream.Name, Created: s.Stream.Created, Oldest: s.OldestStored,
		Newest: mark.Event{
			System: s.Newest.Origin.System, FromSlot: s.Newest.Origin.Slot == cfg.Slot,
			CommitLSN: mark.LSN(s.Newest.Position.CommitLSN), Committed: s.Newest.CommittedAt, Repaired: s.RepairedAt,
		},
	}}
	if b, marked := m.Slots[cfg.Slot]; marked {
		f.Begin = &mark.Begin{
			LSN: mark.LSN(b.LSN), Start: mark.LSN(b.Start), At: b.At, Timeline: b.Timeline, Identity: b.Identity.facts(),
			Stream: b.Stream.Name, StreamCreated: b.Stream.Created, LedOn: b.Promotion.Timeline, LedSince: b.Promotion.At,
			Seen: mark.Sighting{Timeline: b.Seen.Timeline, LSN: mark.LSN(b.Seen.LSN), At: b.Seen.At},
			Gap:  b.Gap, Reason: b.Reason, Settled: b.Settled, Unproven: b.Identity.Unproven,
		}
	}
	return mark.Assess(f)
}

func (s State) catalogFacts(cfg Config, m Mark) mark.Catalog {
	c := mark.Catalog{Timeline: s.Timeline, Identity: mark.Identity{System: s.SystemID}, StatisticsLag: s.ServerVersion < 150000}
	if confirmed := s.confirmed(); confirmed != nil {
		c.Slot = &mark.Slot{Confirmed: mark.LSN(*confirmed), UnusedSince: s.Slot.UnusedSince, Active: s.Slot.Active}
	}
	if s.RecoveredLSN != nil {
		c.Recovered = mark.LSN(*s.RecoveredLSN)
	}
	p := s.Publication
	if p == nil {
		return c
	}
	c.HasPublication, c.Identity, c.ServedSince = true, s.identity().facts(), m.firstServed()
	c.Withholds, c.LateChild = s.withholds(cfg, m), s.unaccounted(cfg)
	c.Untracked = !p.AllTables && slices.ContainsFunc(s.Tables, func(t Table) bool {
		return t.Published && c.Identity.Members[t.Name.String()] == 0
	})
	c.HiddenCopy, c.MayRecord = p.catalog().Delegated && !p.catalog().Access.Read, p.MayRecord()
	return c
}

func (id Identity) facts() mark.Identity {
	return mark.Identity{System: id.System, Publication: id.Publication, Options: id.Options, Members: id.Members}
}
