package slot

import (
	"maps"
	"slices"
)

func (m Mark) clone() Mark {
	m.Ledgers, m.Parked, m.Reused = slices.Clone(m.Ledgers), slices.Clone(m.Parked), slices.Clone(m.Reused)
	m.Tables, m.Slots, m.Serves, m.later = maps.Clone(m.Tables), maps.Clone(m.Slots), maps.Clone(m.Serves), maps.Clone(m.later)
	m.Losses = maps.Clone(m.Losses)
	for slot, l := range m.Losses {
		m.Losses[slot] = l.With()
	}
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
