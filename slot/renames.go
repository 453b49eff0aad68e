package slot

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// A table keeps its OID when it gets another name or schema, and the WAL has each row under the name of its time. The
// OID alone does not make such a row an event: a table that was filled with copies, and then swapped for the outbox,
// has the same history. So only a name that the slot's record has with that OID counts as a former name.

// Owner returns the table of cfg to which the rows of another name belong: the table that the slot has served under
// that name, or the parent of a child. It is zero for the rows of any other table. If a table of cfg had that name
// while the slot did not serve it, the error is a *finding.Error around an *outbox.TableError.
func (s State) Owner(cfg Config, source outbox.Source) (outbox.Table, error) {
	i := slices.IndexFunc(s.Tables, func(t Table) bool { return t.OID == source.OID })
	if i < 0 {
		return s.Parent(source.OID), nil
	}
	name := s.Tables[i].Name
	if slices.Contains(s.serves(cfg)[source.Name.String()], source.OID) {
		return name, nil
	}
	reason := fmt.Sprintf("it got rows while its name was %s, which the slot has never served, so they may be copies", source.Name)
	return outbox.Table{}, &finding.Error{
		Code: finding.TableUnlisted, Err: &outbox.TableError{Table: name, Reason: reason},
		Fix: cfg.Command("relay repair") + "  # makes a new slot, and sends only the events that are missing",
	}
}

// Decoder returns a decoder for a reader that confirms nothing. Unlike a relay's, it skips the served tables that cfg
// lacks.
func (s State) Decoder(cfg Config) *outbox.Decoder {
	decoder := outbox.NewDecoder(cfg.Tables, cfg.Layout)
	decoder.Resolve(func(source outbox.Source) (outbox.Table, error) { return s.Owner(cfg, source) })
	return decoder
}

// FormerNames returns the names under which the slot has served a table before it was renamed, as [Mark] spells them.
func (s State) FormerNames(cfg Config, t *Table) []string {
	return s.formerNames(s.Publication.record().Serves[cfg.Slot], t)
}

// formerNames leaves out a name that another table has now, as after a swap. The record of that name goes on for the
// other table.
func (s State) formerNames(served Relations, t *Table) (names []string) {
	for name, oids := range served {
		if slices.Contains(oids, t.OID) && !s.hasTable(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// hasTable reports whether a table of the relay or of the publication has a name.
func (s State) hasTable(name string) bool {
	return slices.ContainsFunc(s.Tables, func(t Table) bool { return t.Name.String() == name }) ||
		slices.ContainsFunc(s.Others, func(o outbox.Source) bool { return o.Name.String() == name })
}

// followRenames gives a renamed table what m has under its former name: since when it is served, and through which
// catalog row. Otherwise the table would join anew, and its pending and missing rows would count as pre-existing.
func (s State) followRenames(cfg Config, m *Mark) {
	served := m.Serves[cfg.Slot]
	members := m.Slots[cfg.Slot].Identity.Members
	for i := range s.Tables {
		t := &s.Tables[i]
		name := t.Name.String()
		if _, recorded := served[name]; recorded {
			continue
		}
		for _, former := range s.formerNames(served, t) {
			served[name] = []uint32{t.OID}
			if since, has := m.Tables[former]; has {
				m.serveSince(name, since)
			}
			if row, has := members[former]; has {
				members[name] = row
			}
		}
	}
}

// newName returns the present name of the table that cfg has under a former one. A view may have taken that name, for
// the writers that still use it. s and cfg must be narrowed to one table.
func (s State) newName(cfg Config) (name outbox.Table, renamed bool) {
	if s.Table.HoldsRows() {
		return name, false
	}
	// The inheritance children of a renamed table are in Others too, but were recorded after it.
	for _, oid := range s.Publication.record().Serves[cfg.Slot][cfg.Table.String()] {
		if i := slices.IndexFunc(s.Others, func(o outbox.Source) bool { return o.OID == oid && o.Fits }); i >= 0 {
			return s.Others[i].Name, true
		}
	}
	return name, false
}

// newNames is newName for all tables of cfg.
func (s State) newNames(cfg Config) map[outbox.Table]outbox.Table {
	all := map[outbox.Table]outbox.Table{}
	for cfg, one := range s.Each(cfg) {
		if name, renamed := one.newName(cfg); renamed {
			all[cfg.Table] = name
		}
	}
	return all
}

// renameFix returns the steps that give the relays the new names of their tables.
func renameFix(cfg Config, newNames map[outbox.Table]outbox.Table) string {
	kept := slices.DeleteFunc(slices.Clone(cfg.Tables), func(t outbox.Table) bool { return newNames[t] != outbox.Table{} })
	cfg.Tables = slices.Concat(kept, slices.SortedFunc(maps.Values(newNames), compareNames))
	command := cfg.Command("relay setup")
	if cfg.TableNames() == outbox.DefaultTable { // Command omits that name, and the stored one would stay
		command += " --table " + quote.Shell(outbox.DefaultTable)
	}
	return command + " --change-setup\nthen start the relays, with the new name wherever --table or RELAY_TABLE has the former one"
}

func compareNames(a, b outbox.Table) int { return strings.Compare(a.String(), b.String()) }

// renamedError returns the failure of a relay whose tables were renamed.
func renamedError(cfg Config, newNames map[outbox.Table]outbox.Table) *finding.Error {
	former := slices.MinFunc(slices.Collect(maps.Keys(newNames)), compareNames)
	return &finding.Error{
		Code: finding.TableUnlisted, Err: &outbox.TableError{Table: former, Reason: "it was renamed"},
		Text: fmt.Sprintf("slot %q serves %s under its new name %s, which --table lacks", cfg.Slot, former, newNames[former]),
		Fix:  renameFix(cfg, newNames),
	}
}
