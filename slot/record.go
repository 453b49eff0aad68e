package slot

import (
	"maps"
	"slices"
	"time"
)

// Mark is the slot's record. It has what PostgreSQL does not know: since when relay has served a publication's tables,
// and where its slots begin. The slots of a publication share one.
//
// One copy is in schema relay_state, which any role can be granted. The other is in the publication's comment, where
// earlier releases read and write it.
type Mark struct {
	// Revision rises with each write of the state's copy. A writer of the comment alone leaves it as it is.
	Revision int64 `json:"revision,omitempty"`
	// Ledgers has the slots that keep a ledger. It must not be last: earlier releases append parked ids to a final
	// array.
	Ledgers []string `json:"ledgers,omitempty"`
	// Reused has those of the parked ids that other events had. It must not be last, either.
	Reused []string `json:"reused,omitempty"`
	// Released has the tables that the operator has told each slot not to serve, by its name: see [Release].
	Released map[string]Relations `json:"released,omitempty"`
	// Losses has the times in which events may have been lost, by the slot's name. They are not a part of Begin,
	// because an earlier release replaces that as a whole.
	Losses map[string]Losses `json:"losses,omitempty"`

	Tables map[string]time.Time `json:"tables"` // since when relay serves each table, by outbox.Table.String
	Slots  map[string]Begin     `json:"slots"`  // by name
	// Serves has the tables of each slot, by its name. No relay confirms past a row of one without delivering it.
	Serves map[string]Relations `json:"serves,omitempty"`
	// Parked has the ids of events that relay has left out because they can never be stored: see [Park]. It is the last
	// part of the text, which the statements of earlier releases rely on.
	Parked []string `json:"parked,omitempty"`

	later later
}

// Begin is the begin of a slot: it delivers what commits from LSN on. A row that was created before At may be older.
type Begin struct {
	LSN      JSONLSN   `json:"lsn"`
	Timeline string    `json:"timeline"`
	At       time.Time `json:"at"` // by the server's clock, read once the slot was ready
	Stream   Stream    `json:"stream,omitzero"`
	// Gap means that rows from before At may be in the table only: for Reason, or else because another slot served the
	// table.
	Gap    bool   `json:"gap,omitempty"`
	Reason string `json:"reason,omitempty"`
	// GapFrom is set if a gap with a Reason includes a time without a slot. That time began no earlier.
	GapFrom time.Time `json:"gap_from,omitzero"`
	// Settled means that no row from before the slot must be sent: there was none, or a person has looked after them.
	Settled bool `json:"settled,omitempty"`
	// Released means that a person has declared Settled with [State.SettledSQL]. It counts only together with Settled.
	Released bool `json:"released,omitempty"`

	// Start is the consistent point of the last slot that relay created. Unlike LSN, no gap or repair advances it.
	Start   JSONLSN `json:"start,omitempty"`
	Dropped bool    `json:"dropped,omitempty"` // by [Drop]
	// StartPublication is the OID of the publication that relay saw before it created that slot.
	StartPublication uint32 `json:"start_publication,omitempty"`

	Identity  Identity  `json:"identity,omitzero"`
	Promotion Promotion `json:"promotion,omitzero"`
	Seen      Sighting  `json:"seen,omitzero"`

	later later
}

// open reports whether the slot begins after a gap that nobody has looked after yet.
func (b Begin) open() bool { return b.Gap && !b.Settled }

// Identity identifies the cluster and the catalog rows that a slot has read through since its begin. A change that is
// reverted still leaves another OID or xmin.
type Identity struct {
	System      string `json:"system,omitempty"`
	Publication uint32 `json:"publication"` // its OID
	Options     uint32 `json:"options"`     // the xmin of its row; 0 if that has changed
	// Members has the OID of the row that publishes each table, 0 if that has changed. Outbox tables go by name, and
	// inheritance children by OID.
	Members map[string]uint32 `json:"members,omitempty"`
	// Unproven means that a table may have left the publication before this record was made.
	Unproven bool `json:"unproven,omitempty"`
}

// Promotion records that a standby has been promoted, or a backup recovered to a point in time, since the slot began.
// It has the server's new timeline, and the time at which a relay first led on it. An event that was committed before
// that time may belong to an earlier timeline.
type Promotion struct {
	Timeline string    `json:"timeline"`
	At       time.Time `json:"at"`
}

// Sighting is where the slot stood when the record was written. That write is a transaction which the slot has to
// decode on its way, so a slot that has moved on without decoding any is another one.
type Sighting struct {
	Timeline string    `json:"timeline"`
	LSN      JSONLSN   `json:"lsn"`
	At       time.Time `json:"at"`
}

// Stream is the stream that the relay writes to. One of the same name that was made at another time lacks what this one
// had.
type Stream struct {
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
}

// Is reports whether both are the same stream.
func (s Stream) Is(other Stream) bool { return s.Name == other.Name && s.Created.Equal(other.Created) }

func (m *Mark) init() {
	if m.Tables == nil {
		m.Tables = map[string]time.Time{}
	}
	if m.Slots == nil {
		m.Slots = map[string]Begin{}
	}
}

// serveSince records since when a table is served. The earliest time wins.
func (m *Mark) serveSince(table string, at time.Time) {
	if since, served := m.Tables[table]; !served || at.Before(since) {
		m.Tables[table] = at
	}
}

// firstServed returns since when relay serves the table that came first, zero if it has served none.
func (m Mark) firstServed() (first time.Time) {
	for _, since := range m.Tables {
		if first.IsZero() || since.Before(first) {
			first = since
		}
	}
	return first
}

// clone returns a deep copy.
func (m Mark) clone() Mark {
	m.Ledgers = slices.Clone(m.Ledgers)
	m.Parked = slices.Clone(m.Parked)
	m.Reused = slices.Clone(m.Reused)
	m.Tables = maps.Clone(m.Tables)
	m.Slots = maps.Clone(m.Slots)
	m.later = maps.Clone(m.later)
	m.Losses = maps.Clone(m.Losses)
	for slot, l := range m.Losses {
		m.Losses[slot] = l.With() // With copies the intervals
	}
	for slot, b := range m.Slots {
		m.Slots[slot] = b.clone()
	}
	m.Serves = cloneRelations(m.Serves)
	m.Released = cloneRelations(m.Released)
	return m
}

// cloneRelations returns a deep copy.
func cloneRelations(bySlot map[string]Relations) map[string]Relations {
	bySlot = maps.Clone(bySlot)
	for slot, tables := range bySlot {
		bySlot[slot] = maps.Clone(tables)
		for table, oids := range tables {
			bySlot[slot][table] = slices.Clone(oids)
		}
	}
	return bySlot
}

func (b Begin) clone() Begin {
	b.Identity.Members = maps.Clone(b.Identity.Members)
	b.later = maps.Clone(b.later)
	return b
}
