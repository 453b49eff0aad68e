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
	sameWrite := m.Revision == other.Revision && m.Revision != 0
	for slot, theirs := range other.Slots {
		if own, has := m.Slots[slot]; has {
			m.Slots[slot] = mergeBegins(own, theirs, sameWrite)
		} else {
			m.Slots[slot] = theirs
		}
	}
}

// mergeBegins returns a slot's begin own, with the gap or the later time that the record's other copy has for it.
// sawTheirs means that whoever wrote own had seen theirs.
func mergeBegins(own, theirs Begin, sawTheirs bool) Begin {
	changedOnPurpose := sawTheirs && (own.Settled || !own.At.Equal(theirs.At))
	if changedOnPurpose { // the writer has settled or replaced the begin, and so closed any gap of theirs
		return own
	}
	if theirs.open() && !own.open() { // only the other copy has a gap, and nothing shows that it was closed
		own.Gap = true
		own.Settled = false
		own.Reason = theirs.Reason
		own.At = theirs.At
		own.GapFrom = theirs.GapFrom
		return own
	}
	if theirs.At.After(own.At) {
		// A table has joined in the other copy. Its rows from before that time may never have come through the slot.
		own.Gap = own.open() // a settled gap must not open again if Settled becomes false
		own.Settled = own.Settled && theirs.Settled
		own.At = theirs.At
	}
	return own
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
	for searched := 0; ; {
		offset := strings.Index(comment[searched:], recordPrefix+"{")
		if offset < 0 {
			return m, comment
		}
		start := searched + offset
		body := start + len(recordPrefix)
		found, length, isRecord := decodeRecord(comment[body:])
		if !isRecord {
			searched = body
			continue
		}
		found.absorb(m)
		m = found
		comment = comment[:start] + comment[body+length:]
		searched = 0 // the text around the cut may form another prefix
	}
}

// decodeRecord decodes the record with which a text begins, and returns the length of its JSON.
func decodeRecord(text string) (m Mark, length int, isRecord bool) {
	decoder := json.NewDecoder(strings.NewReader(text))
	if decoder.Decode(&m) != nil {
		return Mark{}, 0, false
	}
	length = int(decoder.InputOffset())
	if !strings.Contains(text[:length], `"slots"`) { // other JSON can decode too; a record has this key
		return Mark{}, 0, false
	}
	m.init()
	return m, length, true
}

// commentWith returns the comment with m at its end, where earlier releases expect it.
func (p *Publication) commentWith(m Mark) string {
	_, others := parseComment(p.Comment)
	return others + m.String()
}
