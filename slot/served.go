package slot

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// Relations has outbox tables by outbox.Table.String, each with the OIDs that have held its rows: its own and those of
// its inheritance children. An OID identifies rows in the WAL after their table was renamed or dropped.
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
// They are those of the slot's record. A slot that exists without a record serves the publication's tables that cfg
// does not name, provided that the publication looks as Create makes it: only INSERT, and only tables with the columns
// of an outbox. Any other publication is the user's own, and says nothing about what the slot serves.
func (s State) serves(cfg Config) Relations {
	p := s.Publication
	if p == nil {
		return nil
	}
	served, recorded := p.record().serves(cfg.Slot)
	if !recorded && s.Slot != nil && s.publicationLooksLikeRelays() {
		for _, other := range s.Others {
			served[other.Name.String()] = nil
		}
	}
	return served
}

// publicationLooksLikeRelays reports whether the publication has the options that Create gives, and no other table
// than those with the columns of an outbox. The publication must exist.
func (s State) publicationLooksLikeRelays() bool {
	p := s.Publication
	sameOptions := !p.AllTables && p.ViaRoot && p.moreOperations() == ""
	return sameOptions && !slices.ContainsFunc(s.Others, func(o outbox.Source) bool { return !o.Fits })
}

// serves returns a copy of the tables that the record has for a slot, and whether it knows the slot at all. Earlier
// releases write only Tables, which does not name the slot: such a table belongs to the only slot, or to the one that
// began with it.
func (m Mark) serves(slot string) (served Relations, recorded bool) {
	served = Relations{}
	maps.Copy(served, m.Serves[slot])
	begin, recorded := m.Slots[slot]
	for name, since := range m.Tables {
		belongsHere := len(m.Slots) == 1 || since.Equal(begin.At)
		if recorded && belongsHere && !m.recordsTable(name) {
			served[name] = nil // served, but no OID is known
		}
	}
	return served, recorded || len(served) > 0
}

// recordsTable reports whether Serves has the table for any slot.
func (m Mark) recordsTable(table string) bool {
	for _, served := range m.Serves {
		if _, has := served[table]; has {
			return true
		}
	}
	return false
}

// recordTables adds the tables of cfg to those that the slot serves in m, each with its OID and those of the
// inheritance children whose rows the slot sends. It leaves out a table that is neither published nor about to be, and
// removes none. If m has the slot's begin, the catalog rows that publish the new tables join that begin's identity.
func (s State) recordTables(cfg Config, m *Mark) {
	s.followRenames(cfg, m)
	all := map[string]Relations{}
	maps.Copy(all, m.Serves)
	// An earlier release does not record which slot serves a table. That is spelled out now, before a second slot makes
	// it ambiguous.
	for slot := range m.Slots {
		all[slot], _ = m.serves(slot)
	}
	served, _ := m.serves(cfg.Slot)
	for tableCfg, one := range s.Each(cfg) {
		delivers := one.Table.HoldsRows() && (one.Table.Published || one.joining)
		if !delivers {
			continue
		}
		name := tableCfg.Table.String()
		oids := []uint32{one.Table.OID}
		for _, c := range one.Table.Children {
			// A child that was published only after its creation may have earlier rows that the slot never sends. It
			// stays out until a repair or a new slot has accounted for them, because its absence marks the gap.
			if !c.hidden() && (!c.Late || one.accounted) {
				oids = append(oids, c.OID)
			}
		}
		served[name] = append(served[name], without(oids, served[name])...)
	}
	all[cfg.Slot] = served
	m.Serves = all
	if b, recorded := m.Slots[cfg.Slot]; recorded {
		m.Slots[cfg.Slot] = s.withMembers(b)
	}
}

// Release makes the slot stop serving tables, each given by name or OID. A relay that does not list them then skips
// their rows. A table that only a pattern of cfg names no longer counts as waiting: see [State.Waiting].
func Release(ctx context.Context, conn *pgx.Conn, cfg Config, relations []string) error {
	s, err := Inspect(ctx, conn, cfg)
	if err != nil {
		return err
	}
	_, waiting := s.names(cfg)
	sources := make([]outbox.Source, len(relations))
	for i, relation := range relations {
		if sources[i], err = s.source(relation); err != nil {
			return err
		}
		if !s.serves(cfg).has(sources[i]) && !slices.Contains(waiting, sources[i].Name) {
			return fmt.Errorf("slot %q does not serve %q", cfg.Slot, relation)
		}
	}
	err = updateRecord(ctx, conn, cfg, func(_ *Publication, m *Mark) error {
		s.recordTables(cfg, m)
		// A slot without a record can serve all of its publication's tables. The record must list them from now on.
		for name := range s.serves(cfg) {
			if _, has := m.Serves[cfg.Slot][name]; !has {
				m.Serves[cfg.Slot][name] = nil
			}
		}
		for _, source := range sources {
			m.release(cfg.Slot, source)
		}
		return nil
	})
	if sqlState(err) == codeInsufficientPrivilege {
		return &finding.Error{Code: finding.PublicationForeign, Err: err, Fix: s.GrantAdvice(cfg)}
	}
	return err
}

// source returns the table that relation names, by name or by OID. The result has both if the state has the table. A
// dropped table is no error, since the record may still have it. The error is that of a malformed name.
func (s State) source(relation string) (outbox.Source, error) {
	source := outbox.Source{Fits: true} // without Fits, Relations.has would not match the OID
	oid, err := strconv.ParseUint(relation, 10, 32)
	if err == nil {
		source.OID = uint32(oid)
	} else {
		source.Name, err = outbox.ParseTable(relation)
	}
	if i := slices.IndexFunc(s.Others, func(o outbox.Source) bool { return o.Name == source.Name || o.OID == source.OID }); i >= 0 {
		return s.Others[i], err
	}
	if i := slices.IndexFunc(s.Tables, func(t Table) bool { return t.Name == source.Name || t.OID == source.OID }); i >= 0 {
		source.Name = s.Tables[i].Name
		source.OID = s.Tables[i].OID
	}
	return source, err
}

// release removes a table from a slot's record, both by name and by OID. If the table still exists, it is noted as
// released, so that it does not count as waiting.
func (m *Mark) release(slot string, source outbox.Source) {
	served := m.Serves[slot]
	table := source.Name.String()
	delete(served, table)
	delete(m.Slots[slot].Identity.Members, table)
	if !m.recordsTable(table) {
		delete(m.Tables, table)
	}
	for name, oids := range served {
		served[name] = without(oids, []uint32{source.OID})
	}
	if exists := source.OID != 0 && source.Name != (outbox.Table{}); exists {
		m.Released = unite(m.Released, map[string]Relations{slot: {table: {source.OID}}})
	}
}

// Waiting returns the unpublished tables that a pattern of cfg matches, apart from those that the operator has
// released. A release ends when the slot serves the table again, and does not pass to a new table of the same name.
func (s State) Waiting(cfg Config) []Table {
	_, names := s.names(cfg)
	if len(names) == 0 || s.Publication == nil {
		return nil
	}
	record := s.Publication.record()
	return slices.DeleteFunc(slices.Clone(s.Tables), func(t Table) bool {
		_, served := record.Serves[cfg.Slot][t.Name.String()]
		released := !served && slices.Contains(record.Released[cfg.Slot][t.Name.String()], t.OID)
		return released || !slices.Contains(names, t.Name)
	})
}

// JudgeServed fails if the slot serves a published table that cfg lacks. It is not a part of Findings: a relay needs
// all tables, while verify and prune can work on some.
func (s State) JudgeServed(cfg Config) (l finding.List) {
	if lacking := s.lacking(cfg); len(lacking) > 0 {
		l = append(l, finding.Of("tables", s.unlisted(cfg, "relay run", lacking...)))
	}
	return l
}

// lacking returns the published tables that the slot serves, and that cfg does not name.
func (s State) lacking(cfg Config) []outbox.Source {
	served := s.serves(cfg)
	for _, t := range s.Tables { // a table that this one replaced, or a detached child, matters only if a row of it arrives
		delete(served, t.Name.String())
	}
	return slices.DeleteFunc(slices.Clone(s.Others), func(o outbox.Source) bool { return !served.has(o) })
}

// Resolve decides about rows of a table that cfg lacks: see [outbox.Decoder.Resolve]. If the slot serves the table, the
// error is a *finding.Error around an *outbox.TableError.
func (s State) Resolve(cfg Config, source outbox.Source) (outbox.Table, error) {
	owner, err := s.owner(cfg, source)
	if err != nil || owner != (outbox.Table{}) {
		return owner, err
	}
	if s.serves(cfg).has(source) {
		return outbox.Table{}, s.unlisted(cfg, "relay run", source)
	}
	return outbox.Table{}, nil
}

// unlisted returns the error for served tables that cfg lacks. Its fix repeats command with those tables, or releases
// them, unless adviseDrops applies. A table that the record does not have under its present name is released by its
// OID.
func (s State) unlisted(cfg Config, command string, sources ...outbox.Source) error {
	if renamed := s.newNames(cfg); len(renamed) > 0 {
		return renamed.failure(cfg)
	}
	names := make([]outbox.Table, len(sources))
	var drops []string
	var releases string
	served := s.serves(cfg)
	for i, source := range sources {
		names[i] = source.Name
		if lines := s.adviseDrops(served, source); len(lines) > 0 {
			drops = append(drops, lines...)
			continue
		}
		relation := source.Name.String()
		if _, named := served[relation]; !named {
			relation = strconv.FormatUint(uint64(source.OID), 10)
		}
		releases += " --relation " + quote.Shell(relation)
	}
	whole := cfg
	whole.Tables = slices.Concat(cfg.Tables, names)
	steps := append([]string{whole.Command(command)}, drops...)
	if releases != "" {
		steps = append(steps, "or, if this slot is not to deliver these events:", cfg.Command("relay slot release"+releases))
	}
	return &finding.Error{
		Code: finding.TableUnlisted, Err: &outbox.TableError{Table: names[0], Reason: "it is not in --table"},
		Text: fmt.Sprintf("slot %q also serves %s, which --table lacks", cfg.Slot, join(names)),
		Fix:  strings.Join(steps, "\n"),
	}
}
