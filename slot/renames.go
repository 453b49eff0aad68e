package slot

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// A table keeps its OID when it gets another name or schema, and the WAL has each row under the name of its time. The
// OID alone does not make such a row an event: a table that was filled with copies, and then swapped for the outbox,
// has the same history. So only a name that the slot's record has with that OID counts as a former name.

// owner returns the table of cfg to which the rows of another name belong: the table that the slot has served under
// that name, or the parent of a child. It is zero for the rows of any other table. If a table of cfg had that name
// while the slot did not serve it, the error is a *finding.Error around an *outbox.TableError.
func (s State) owner(cfg Config, source outbox.Source) (outbox.Table, error) {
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
		Fix: s.unservedNameFix(cfg, &s.Tables[i], source.Name),
	}
}

// unservedNameFix returns the two ways past rows that a table got under a name which the slot has never served. Only
// the operator knows whether they are events, as after a rename that was rolled back, or copies.
func (s State) unservedNameFix(cfg Config, t *Table, former outbox.Table) string {
	const ifEvents = "if these rows are events (copies would be published twice), "
	ifCopies := "if they are copies:\n" + human.Commented(cfg.repair(), human.DropsSlot)
	if id := t.Column(cfg.Layout.Column(outbox.ColumnID)); id != nil && !id.HoldsUUIDs() { // --table takes no second name
		return ifEvents + fmt.Sprintf("rename the table to %s for a moment, and store that name once: ", former) +
			"docs/tables.md#rename-a-table\n" + ifCopies
	}
	both := cfg
	both.Tables = append(slices.Clone(cfg.Tables), former)
	return ifEvents + "give --table both names until they are delivered:\n" +
		both.Command("relay run") + "\n" +
		"then stop that relay, and store the present name again:\n" +
		cfg.setupWithTables() + " --change-setup\n" + ifCopies
}

// setupWithTables returns a relay setup that names all tables, even if that is only the default one. Command omits that
// name, and the stored ones would stay.
func (c Config) setupWithTables() string {
	command := c.Command("relay setup")
	if c.TableNames() == outbox.DefaultTable {
		command += " --table " + quote.Shell(outbox.DefaultTable)
	}
	return command
}

// Decoder returns a decoder for a reader that confirms nothing. Unlike a relay's, it skips the served tables that cfg
// lacks.
func (s State) Decoder(cfg Config) *outbox.Decoder {
	decoder := outbox.NewDecoder(cfg.Tables, cfg.Layout)
	decoder.Resolve(func(source outbox.Source) (outbox.Table, error) { return s.owner(cfg, source) })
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

// newNamesOfTable returns the present names of the tables that the record has under the name of cfg's table, if that is
// gone. There are several after an earlier swap, or with inheritance children, and the record does not tell which of
// them the application writes to. A view may have taken the former name, for the writers that still use it. s and cfg
// must be narrowed to one table.
func (s State) newNamesOfTable(cfg Config) (names []outbox.Table) {
	if s.Table.HoldsRows() {
		return nil
	}
	for _, oid := range s.Publication.record().Serves[cfg.Slot][cfg.Table.String()] {
		if i := slices.IndexFunc(s.Others, func(o outbox.Source) bool { return o.OID == oid && o.Fits }); i >= 0 {
			names = append(names, s.Others[i].Name)
		}
	}
	return names
}

// renames has the possible new names of tables, by their former names.
type renames map[outbox.Table][]outbox.Table

// newNames is newNamesOfTable for all tables of cfg.
func (s State) newNames(cfg Config) renames {
	all := renames{}
	for cfg, one := range s.Each(cfg) {
		if names := one.newNamesOfTable(cfg); len(names) > 0 {
			all[cfg.Table] = names
		}
	}
	return all
}

// describe returns the new name of a table for a message.
func (r renames) describe(former outbox.Table) string {
	if names := r[former]; len(names) > 1 {
		return "one of " + join(names)
	}
	return r[former][0].String()
}

// formerNames returns the former names in order.
func (r renames) formerNames() []outbox.Table {
	return slices.SortedFunc(maps.Keys(r), compareNames)
}

// fix returns the steps that give the relays the new names of their tables, in place of the former ones.
func (r renames) fix(cfg Config) string {
	cfg.Tables = slices.DeleteFunc(slices.Clone(cfg.Tables), func(t outbox.Table) bool { return len(r[t]) > 0 })
	var placeholders string
	for _, former := range r.formerNames() {
		if names := r[former]; len(names) == 1 {
			cfg.Tables = append(cfg.Tables, names[0])
		} else {
			placeholders += " --table NEW_NAME"
		}
	}
	return cfg.setupWithTables() + placeholders + " --change-setup\n" +
		"then start the relays, with the new name wherever --table or RELAY_TABLE has the former one"
}

func compareNames(a, b outbox.Table) int { return strings.Compare(a.String(), b.String()) }

// failure returns the error of a relay whose tables were renamed.
func (r renames) failure(cfg Config) *finding.Error {
	former := r.formerNames()[0]
	return &finding.Error{
		Code: finding.TableUnlisted, Err: &outbox.TableError{Table: former, Reason: "it was renamed"},
		Text: fmt.Sprintf("slot %q serves %s under a new name, %s, which --table lacks", cfg.Slot, former, r.describe(former)),
		Fix:  r.fix(cfg),
	}
}

// adviseDrops returns a line of a fix for each table of the relay whose former name a source has taken. A release
// would remove that name from the record, and the renamed table's pending rows would then look like copies.
func (s State) adviseDrops(served Relations, source outbox.Source) (lines []string) {
	const advice = "or drop %s if the application has never used it; releasing it would block the pending events that %s got under that name"
	oids := served[source.Name.String()]
	predecessors := oids[:max(slices.Index(oids, source.OID), 0)] // its own children come after it
	for _, t := range s.Tables {
		if slices.Contains(predecessors, t.OID) {
			lines = append(lines, fmt.Sprintf(advice, source.Name, t.Name))
		}
	}
	return lines
}

// JudgeRenames reports each renamed table whose former name cfg has, for a caller that is about to create the missing
// tables. It fails if a view has taken that name, and otherwise warns.
//
// A job may have set the table aside on purpose, and its writers then need the new one. If they have followed the
// renamed table instead, a relay whose --table lacks the new name stops at the first row under it.
func (s State) JudgeRenames(cfg Config) (l finding.List) {
	renamed := s.newNames(cfg)
	for tableCfg, one := range s.Each(cfg) {
		former := tableCfg.Table
		isNamed := slices.Contains(cfg.Tables, former) // no table is created for a pattern
		if !isNamed || len(renamed[former]) == 0 {
			continue
		}
		text := fmt.Sprintf("table %s was renamed to %s", former, renamed.describe(former))
		if one.Table != nil {
			l.Add(finding.Fail, "table", finding.TableMissing, renamed.fix(cfg), "%s", text)
			continue
		}
		const advice = "if the application writes only to the renamed table, store its name, and then drop the new %s, if setup has created it:\n%s"
		l.Add(finding.Warn, "table", finding.TableMissing, fmt.Sprintf(advice, former, renamed.fix(cfg)), "%s", text)
	}
	return l
}
