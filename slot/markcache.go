package slot

import (
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
)

// lastMark is the result of the last merge. Judging one inspection asks for the mark dozens of times, on the leader's loop,
// and with a full parked list each merge parses megabytes.
var lastMark atomic.Pointer[mergedMark]

type mergedMark struct {
	comment, stored string
	catalog         *catalog
	mark            Mark
}

// Mark returns the publication's mark, merged from the copies that the role can read. The caller may change it.
func (p *Publication) Mark() Mark { return p.sharedMark().clone() }

// sharedMark is Mark for callers that only read it.
func (p *Publication) sharedMark() Mark {
	last := lastMark.Load()
	if last == nil || last.comment != p.Comment || last.stored != p.stored || !reflect.DeepEqual(last.catalog, p.details) {
		last = &mergedMark{comment: p.Comment, stored: p.stored, mark: p.merge()}
		if p.details != nil {
			last.catalog = new(*p.details)
			last.catalog.Entries = slices.Clone(p.details.Entries)
		}
		lastMark.Store(last)
	}
	return last.mark
}

func (m Mark) clone() Mark {
	m.Ledgers, m.Parked = slices.Clone(m.Ledgers), slices.Clone(m.Parked)
	m.Tables, m.Slots, m.Serves, m.later = maps.Clone(m.Tables), maps.Clone(m.Slots), maps.Clone(m.Serves), maps.Clone(m.later)
	for slot, b := range m.Slots {
		m.Slots[slot] = b.clone()
	}
	for slot, served := range m.Serves {
		m.Serves[slot] = maps.Clone(served)
		for table, oids := range served {
			m.Serves[slot][table] = slices.Clone(oids)
		}
	}
	return m
}

func (b Begin) clone() Begin {
	b.Identity.Members, b.later = maps.Clone(b.Identity.Members), maps.Clone(b.later)
	return b
}
