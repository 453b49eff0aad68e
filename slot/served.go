package slot

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
)

// Relations has outbox tables by outbox.Table.String, each with the OIDs that have held its rows: its own and those of its
// inheritance children. An OID identifies rows in the WAL after their table was renamed or dropped.
type Relations map[string][]uint32

func (r Relations) hasOID(oid uint32) bool {
	for _, oids := range r {
		if slices.Contains(oids, oid) {
			return true
		}
	}
	return false
}

// has matches an OID only together with the columns of an outbox, since a dump and restore reassigns OIDs.
func (r Relations) has(source outbox.Source) bool {
	_, named := r[source.Name.String()]
	return named || source.Fits && r.hasOID(source.OID)
}

// serves returns the tables that the slot serves, whatever tables cfg has. Every decision about that goes through here.
//
// Without a record, a publication as Create makes it counts as a whole: only INSERT, and only tables with the columns of an
// outbox. Any other is the user's.
func (s State) serves(cfg Config) Relations {
	p := s.Publication
	if p == nil {
		return nil
	}
	served, recorded := p.Mark().serves(cfg.Slot)
	if !recorded && s.Slot != nil && !p.AllTables && p.ViaRoot && p.moreOperations() == "" &&
		!slices.ContainsFunc(s.Others, func(o outbox.Source) bool { return !o.Fits }) {
		for _, other := range s.Others {
			served[other.Name.String()] = nil
		}
	}
	return served
}

// serves returns a copy of a slot's record. Earlier versions write only Tables, which does not name the slot: such a table
// belongs to the only slot, or to the one that began with it.
func (m Mark) serves(slot string) (served Relations, recorded bool) {
	served = Relations{}
	maps.Copy(served, m.Serves[slot])
	begin, marked := m.Slots[slot]
	for name, since := range m.Tables {
		if marked && !m.claimed(name) && (len(m.Slots) == 1 || since.Equal(begin.At)) {
			served[name] = nil
		}
	}
	return served, marked || len(served) > 0
}

func (m Mark) claimed(table string) bool {
	for _, served := range m.Serves {
		if _, has := served[table]; has {
			return true
		}
	}
	return false
}

// claim adds the tables of cfg to the slot's record, and reports whether it lacked any.
func (s State) claim(cfg Config, m *Mark) (changed bool) {
	all := map[string]Relations{}
	maps.Copy(all, m.Serves)
	for slot := range m.Slots { // before a second slot makes an earlier version's record ambiguous
		all[slot], _ = m.serves(slot)
	}
	served, _ := m.serves(cfg.Slot)
	for cfg, s := range s.Each(cfg) {
		if !s.Table.HoldsRows() || !s.Table.Published && !s.joining {
			continue
		}
		name, oids := cfg.Table.String(), []uint32{s.Table.OID}
		for _, c := range s.Table.Children {
			if !c.hidden() && (!c.Late || s.accounted) {
				oids = append(oids, c.OID)
			}
		}
		for _, oid := range oids {
			if !slices.Contains(served[name], oid) {
				served[name], changed = append(served[name], oid), true
			}
		}
	}
	all[cfg.Slot], m.Serves = served, all
	return changed
}

// claimSQL returns the statement that records the tables of cfg in a comment, "" if it has them.
func (s State) claimSQL(cfg Config, comment string) string {
	m, others := editMark(comment)
	if !s.claim(cfg, &m) {
		return ""
	}
	return m.sql(cfg, others)
}

// Unclaimed reports whether [State.Claim] has anything to record.
func (s State) Unclaimed(cfg Config) bool {
	return s.Publication != nil && s.claimSQL(cfg, s.Publication.Comment) != ""
}

// Claim records in the publication's comment that the slot serves the published tables of cfg. It removes no table.
func (s State) Claim(ctx context.Context, conn *pgx.Conn, cfg Config) error {
	err := remark(ctx, conn, cfg, func(comment string) (string, error) { return s.claimSQL(cfg, comment), nil })
	if err != nil {
		return fmt.Errorf("record the tables of slot %q: %w", cfg.Slot, err)
	}
	return nil
}

// releaseSQL returns the statement after which the slot no longer serves some tables.
func (s State) releaseSQL(cfg Config, sources []outbox.Source) string {
	m, others := editMark(s.Publication.Comment)
	s.claim(cfg, &m)
	served := m.Serves[cfg.Slot]
	for _, source := range sources {
		delete(served, source.Name.String())
		if !m.claimed(source.Name.String()) {
			delete(m.Tables, source.Name.String())
		}
		for name, oids := range served {
			served[name] = slices.DeleteFunc(oids, func(oid uint32) bool { return oid == source.OID })
		}
	}
	return m.sql(cfg, others)
}

// JudgeServed fails if the slot serves a published table that cfg lacks. It is not a part of Findings: a relay needs all
// tables, while verify and prune can work on some.
func (s State) JudgeServed(cfg Config) (l finding.List) {
	if lacking := s.lacking(cfg); len(lacking) > 0 {
		l = append(l, finding.Of("tables", s.unlisted(cfg, "relay run", lacking...)))
	}
	return l
}

func (s State) lacking(cfg Config) []outbox.Source {
	served := s.serves(cfg)
	for _, t := range s.Tables { // a table that this one replaced, or a detached child, matters only if a row of it arrives
		delete(served, t.Name.String())
	}
	return slices.DeleteFunc(slices.Clone(s.Others), func(o outbox.Source) bool { return !served.has(o) })
}

// Resolve decides about rows of a table that cfg lacks: see [outbox.Decoder.Resolve]. If the slot serves the table, the error
// is a *finding.Error around an *outbox.TableError.
func (s State) Resolve(cfg Config, source outbox.Source) (outbox.Table, error) {
	parent := s.Parent(source.OID)
	if parent == (outbox.Table{}) && s.serves(cfg).has(source) {
		return parent, s.unlisted(cfg, "relay run", source)
	}
	return parent, nil
}

func (s State) unlisted(cfg Config, command string, sources ...outbox.Source) error {
	names := make([]outbox.Table, len(sources))
	for i, source := range sources {
		names[i] = source.Name
	}
	whole := cfg
	whole.Tables = slices.Concat(cfg.Tables, names)
	return &finding.Error{
		Code: finding.TableUnlisted, Err: &outbox.TableError{Table: names[0], Reason: "it is not in --table"},
		Text: fmt.Sprintf("slot %q also serves %s, which --table lacks", cfg.Slot, join(names)),
		Fix: whole.Command(command) + "\nor, if this slot is not to deliver these events, as the publication's owner:\n" +
			s.releaseSQL(cfg, sources),
	}
}
