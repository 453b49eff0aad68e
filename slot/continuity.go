package slot

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"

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
	begin, marked := s.Begin(cfg)
	if !marked {
		return false, "nothing records where the slot begins"
	}
	now, access := s.identity(), s.Publication.catalog().Access
	untracked := func(t Table) bool {
		return t.Published && !s.Publication.AllTables && now.Members[t.Name.String()] == 0
	}
	gap := s.Gap(cfg)
	switch {
	case begin.Identity.readded(now), s.Unpublished(cfg), s.unaccounted(cfg):
		return false, cmp.Or(gap, "the publication has withheld rows")
	case begin.Identity.Unproven, slices.ContainsFunc(s.Tables, untracked):
		return false, cmp.Or(gap, "the catalog does not prove that the tables were always published")
	case gap != "":
		return true, gap
	case begin.Identity.Options != now.Options:
		return true, "the publication was altered"
	case begin.Timeline != s.Timeline:
		return true, "the timeline has changed"
	case begin.Stream.Name == "" && s.Stream.Created.After(begin.At):
		return true, "the stream is younger than the slot, and no relay has recorded it"
	case access.Delegated && !access.Read:
		return true, "this role cannot read the gaps and parked events that another records in relay_state"
	}
	return true, ""
}

// Gap returns why events may be in the table only until a repair, "" if nothing suggests that.
func (s State) Gap(cfg Config) string {
	begin, marked := s.Begin(cfg)
	switch why := s.NewGap(cfg); {
	case why != "" || !marked:
		return why
	case begin.open():
		return cmp.Or(begin.Reason, "another slot served the table before "+begin.At.Format(time.RFC3339))
	case begin.Identity.readded(s.identity()):
		return "a table was out of the publication, or filtered, for some time"
	}
	return ""
}

// NewGap is the part of [State.Gap] that a relay must record before it publishes.
func (s State) NewGap(cfg Config) string {
	begin, marked := s.Begin(cfg)
	system := begin.Identity.System
	if system == "" && marked && s.Newest.CommittedAt.After(begin.At) {
		system = s.Newest.Origin.System
	}
	switch {
	case system != "" && s.SystemID != "" && system != s.SystemID:
		return "the database has moved to another cluster"
	case s.Replaced(cfg, s.Newest.Origin, s.Newest.Position, s.Newest.CommittedAt):
		return "the slot was recreated"
	}
	return s.streamChange(begin)
}

// streamChange says how the stream differs from the recorded one. NATS 2.10 to 2.12 can reset the creation time of a stream
// that was edited between two restarts: a message from before that time proves that it was not recreated.
func (s State) streamChange(b Begin) string {
	switch {
	case b.Stream.Name == "" || s.Stream.Name == "" || b.Stream.Is(s.Stream):
	case b.Stream.Name != s.Stream.Name:
		return fmt.Sprintf("earlier events went to stream %s", b.Stream.Name)
	case s.OldestStored.IsZero() || !s.OldestStored.Before(s.Stream.Created):
		return "the stream was recreated"
	}
	return ""
}

// Stale reports whether the slot predates the last one that relay created, as one that a former primary has kept does.
// Reading it would replay what its successor has delivered.
func (s State) Stale(cfg Config) bool {
	begin, _ := s.Begin(cfg)
	return s.Slot != nil && s.Slot.ConfirmedFlushLSN != nil && JSONLSN(*s.Slot.ConfirmedFlushLSN) < begin.Start &&
		begin.Identity.System == s.SystemID && begin.Identity.Publication == s.identity().Publication
}

// createdInOrder reports whether the mark proves that this very publication predates all that the slot has yet to decode.
func (s State) createdInOrder(cfg Config) bool {
	begin, marked := s.Begin(cfg)
	return marked && begin.StartPublication == s.Publication.catalog().OID && begin.Identity.System == s.SystemID &&
		s.Slot != nil && s.Slot.ConfirmedFlushLSN != nil && JSONLSN(*s.Slot.ConfirmedFlushLSN) >= begin.Start
}

// Replaced reports whether somebody has dropped the slot and made it again, which PostgreSQL does not tell. The proof is
// an event in the stream that another slot of this name has sent. Either it is older than the note of the slot's begin:
// the publication was made again, too. Or it is younger, but by the server's statistics the slot has not sent any
// transaction yet, although it begins behind that event. The statistics say nothing about an event from before a crash or
// a promotion.
func (s State) Replaced(cfg Config, from outbox.Origin, sent outbox.Position, committed time.Time) bool {
	begin, marked := s.Begin(cfg)
	promoted := marked && begin.Timeline != s.Timeline && (begin.Promotion.Timeline != s.Timeline || committed.Before(begin.Promotion.At))
	if s.Publication == nil || s.Slot == nil || s.Slot.ConfirmedFlushLSN == nil || promoted ||
		from != (outbox.Origin{Slot: cfg.Slot, System: s.SystemID}) {
		return false
	}
	if marked && sent.CommitLSN < pglogrepl.LSN(begin.LSN) {
		for _, since := range s.Publication.Mark().Tables {
			if !committed.Before(since) {
				return false
			}
		}
		return !begin.Gap && !begin.Settled
	}
	return sent.CommitLSN < *s.Slot.ConfirmedFlushLSN && s.Slot.UnusedSince != nil && committed.After(*s.Slot.UnusedSince)
}
