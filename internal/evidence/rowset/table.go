package rowset

import (
	"cmp"
	"slices"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// Table is a relation whose rows are compared.
type Table struct {
	slot.Config              // Config.Table is the outbox table
	Catalog     *slot.Table  // of the outbox table
	From        outbox.Table // the relation that is read
	// Created is an SQL expression of type timestamptz for a row's age, "" if the table has no such column.
	Created  string
	Zoneless bool // the column has no time zone, and is read as UTC

	Heaps  []Heap
	Joined uint32 // the transaction that put the table into the publication; 0 if not known
	Served int64  // since when relay serves the table, by the slot's record, in Unix microseconds; 0 if not known
	// derived means that a row which was read has a UUID that is not random. noteID sets it, and nothing clears it.
	derived bool
}

// TableOf returns the Table for a configuration and a state that are narrowed to one table, as [slot.State.Each] yields
// them. It asks no server, and so leaves Heaps and Joined unset.
func TableOf(cfg slot.Config, s slot.State) Table {
	t := Table{Config: cfg, Catalog: s.Table, From: cfg.Table}
	if s.Table != nil {
		created := s.Table.Column(cfg.Layout.Column(outbox.ColumnCreatedAt))
		t.Created, t.Zoneless = created.Instant(), created.Zoneless()
	}
	if s.Publication != nil {
		if since, noted := s.Publication.Mark().Tables[cfg.Table.String()]; noted {
			t.Served = since.UnixMicro()
		}
	}
	return t
}

// NumericID reports whether the id column is a number.
func (t Table) NumericID() bool {
	id := t.Catalog.Column(t.Layout.Column(outbox.ColumnID))
	return id != nil && slices.Contains([]string{"smallint", "integer", "bigint", "numeric"}, cmp.Or(id.Base, id.Type))
}

// UUIDColumn reports whether the id column has the type uuid.
func (t Table) UUIDColumn() bool {
	id := t.Catalog.Column(t.Layout.Column(outbox.ColumnID))
	return id != nil && cmp.Or(id.Base, id.Type) == "uuid"
}

// DerivedIDs reports whether a row that was read has a UUID that is not random.
func (t Table) DerivedIDs() bool { return t.derived }
