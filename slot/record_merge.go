package slot

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// stateCopy is the state's copy of the record.
type stateCopy struct {
	Mark    Mark   `json:"mark"`
	Comment string `json:"comment"` // the digest of the comment that Mark incorporates
}

func digest(comment string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(comment))) }

func (p *Publication) stateCopy() (s stateCopy, valid bool) {
	valid = json.Unmarshal([]byte(p.stored), &s) == nil && s.Comment != "" && s.Mark.Tables != nil && s.Mark.Slots != nil
	return s, valid
}

// mergedRecord is the record as it was merged when the publication was read. Judging one inspection asks for it dozens
// of times, and with a full list of parked ids each merge parses megabytes.
type mergedRecord struct {
	comment string
	record  Mark
}

// Mark returns the publication's record, merged from the copies that the role can read. The caller may change it.
func (p *Publication) Mark() Mark { return p.record().clone() }

// record is Mark for callers that only read it. Without a publication the record is empty.
func (p *Publication) record() Mark {
	if p == nil {
		return Mark{}
	}
	if p.merged == nil || p.merged.comment != p.Comment { // the caller has built or changed the Publication
		return p.merge()
	}
	return p.merged.record
}

// merge returns the slot's record, merged from its two copies: the publication's comment, and the one in relay_state.
//
// They drift apart in ordinary use: an earlier release writes only the comment, a role that does not own the
// publication writes only to relay_state, and either may be restored from a backup. The copy with the higher revision
// is the base, or the comment if they are equal, and what only the other copy has is added to it.
func (p *Publication) merge() Mark {
	stored, valid := p.stateCopy()
	m, _ := parseComment(p.Comment)
	p.catalog().migrate(&m)
	switch {
	case !valid: // the copy in relay_state is missing, unreadable or damaged
	case m.Revision >= stored.Mark.Revision:
		m.absorb(stored.Mark)
	case stored.Comment == digest(p.Comment):
		// A role that cannot comment has merged this very comment and moved on. To merge it again would reopen what
		// that role has closed.
		return stored.Mark
	default:
		stored.Mark.absorb(m)
		return stored.Mark
	}
	return m
}

// absorb merges another copy of the record into m. Either may be stale, so it drops no table, parked id or gap. One too
// many costs a repair that finds nothing, while one too few could let retention delete an undelivered row.
func (m *Mark) absorb(other Mark) {
	m.Parked = append(m.Parked, without(other.Parked, m.Parked)...)
	m.Reused = append(m.Reused, without(other.Reused, m.Reused)...)
	m.Ledgers = append(m.Ledgers, without(other.Ledgers, m.Ledgers)...)
	for table, since := range other.Tables {
		m.serveSince(table, since)
	}
	for slot, losses := range other.Losses {
		m.addLosses(slot, losses)
	}
	m.Serves = unite(m.Serves, other.Serves)
	m.Released = unite(m.Released, other.Released)
	// Only a write to relay_state raises the revision. With equal revisions, m is the comment, both copies stem from
	// the same write, and whoever has changed the comment since had seen all that other has.
	knew := m.Revision == other.Revision && m.Revision != 0
	for slot, theirs := range other.Slots {
		b, has := m.Slots[slot]
		switch {
		case !has:
			b = theirs
		case knew && (b.Settled || !b.At.Equal(theirs.At)):
			// A writer of the comment has settled or replaced the begin on top of the same revision. It knew the other
			// copy's gap, so it has closed that on purpose.
		case theirs.open() && !b.open():
			// Only the other copy has a gap, and nothing shows that this one's writer knew it.
			b.Gap = true
			b.Settled = false
			b.Reason = theirs.Reason
			b.At = theirs.At
			b.GapFrom = theirs.GapFrom
		case theirs.At.After(b.At):
			// A table has joined in the other copy. Its rows from before that time may never have come through the
			// slot.
			b.Gap = b.open() // a settled gap must not open again if Settled becomes false
			b.Settled = b.Settled && theirs.Settled
			b.At = theirs.At
		}
		m.Slots[slot] = b
	}
}

// unite adds the tables and OIDs of other to own, which may be nil.
func unite(own, other map[string]Relations) map[string]Relations {
	for slot, tables := range other {
		if own == nil {
			own = map[string]Relations{}
		}
		if own[slot] == nil {
			own[slot] = Relations{}
		}
		for table, oids := range tables {
			own[slot][table] = slices.Concat(own[slot][table], without(oids, own[slot][table]))
		}
	}
	return own
}

// recordPrefix begins the record in a comment.
const recordPrefix = "relay: "

// parseComment splits a comment into the record and the owner's text around it. Earlier releases appended another
// record if text followed theirs, so there can be several.
//
// It cuts out one record after the other, and merges them. Text that only looks like the start of one stays.
func parseComment(comment string) (m Mark, others string) {
	m.init()
	for at := 0; ; {
		next := strings.Index(comment[at:], recordPrefix+"{")
		if next < 0 {
			return m, comment
		}
		at += next + len(recordPrefix)
		var found Mark
		decoder := json.NewDecoder(strings.NewReader(comment[at:]))
		if decoder.Decode(&found) != nil {
			continue
		}
		end := at + int(decoder.InputOffset())
		isRecord := strings.Contains(comment[at:end], `"slots"`) // other JSON can decode too; a record has this key
		if isRecord {
			found.init()
			found.absorb(m)
			m = found
			comment = comment[:at-len(recordPrefix)] + comment[end:]
			at = 0
		}
	}
}

// commentWith returns the comment with m at its end, where earlier releases expect it.
func (p *Publication) commentWith(m Mark) string {
	_, others := parseComment(p.Comment)
	return others + m.String()
}
