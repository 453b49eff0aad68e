package slot

import (
	"iter"
	"maps"
	"slices"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
)

// Each yields cfg and s once for each table that the relay serves, with Config.Table and State.Table set to that table.
// State.Table is nil if the table does not exist.
func (s State) Each(cfg Config) iter.Seq2[Config, State] {
	return func(yield func(Config, State) bool) {
		served, _ := s.names(cfg)
		for _, name := range served {
			if !yield(s.Of(cfg, name)) {
				return
			}
		}
	}
}

// Of returns configuration and state with one table.
func (s State) Of(cfg Config, name outbox.Table) (Config, State) {
	cfg.Table = name
	s.Table = nil
	if i := slices.IndexFunc(s.Tables, func(t Table) bool { return t.Name == name }); i >= 0 {
		s.Table = &s.Tables[i]
	}
	return cfg, s
}

// names returns the tables that the relay serves, and those that wait until relay slot create adds them to the
// publication.
//
// A name without a schema is a pattern for the tables of that name in all schemas. The published ones are served, and
// the others wait if they have the columns of an outbox. If none is published yet, or Create is about to publish them,
// they all count as served.
func (s State) names(cfg Config) (served, waiting []outbox.Table) {
	for _, given := range cfg.Tables {
		if given.Schema != "" {
			served = append(served, given)
			continue
		}
		servedMatches, waitingMatches := s.matches(cfg, given)
		served = append(served, servedMatches...)
		waiting = append(waiting, waitingMatches...)
	}
	served = unique(served)
	return served, unique(waiting, served...)
}

// matches returns the tables that a pattern stands for: the served ones, and those that wait to be published.
func (s State) matches(cfg Config, pattern outbox.Table) (served, waiting []outbox.Table) {
	for _, t := range s.Tables {
		if !pattern.Includes(t.Name) {
			continue
		}
		if t.Member {
			served = append(served, t.Name)
		} else if t.fits(cfg.Layout) {
			waiting = append(waiting, t.Name)
		}
	}
	served = append(served, s.renamed(cfg, pattern)...)
	if len(served) == 0 || s.joining { // none is published yet, or Create is about to publish them all
		served = append(served, waiting...)
		waiting = nil
	}
	if len(served) == 0 {
		served = []outbox.Table{pattern} // nothing matches, so the pattern is reported as a missing table
	}
	return served, waiting
}

// unique returns each of the names once, and leaves out those in except.
func unique(names []outbox.Table, except ...outbox.Table) (all []outbox.Table) {
	for _, name := range names {
		if !slices.Contains(all, name) && !slices.Contains(except, name) {
			all = append(all, name)
		}
	}
	return all
}

// renamed returns the recorded tables that match the pattern given and no longer exist under their names, if they may
// have been renamed. A renamed table stays in its publication, where it counts among OtherTables. So without other
// tables there is none, and in a publication of all tables that count proves nothing. A table that the
// relay has under its new name is left out.
func (s State) renamed(cfg Config, given outbox.Table) (names []outbox.Table) {
	if s.Publication == nil || s.Publication.OtherTables == 0 || s.Publication.AllTables {
		return nil
	}
	served := s.Publication.record().Serves[cfg.Slot]
	for _, text := range slices.Sorted(maps.Keys(s.Publication.Mark().Tables)) {
		name, err := outbox.ParseTable(text)
		if err != nil || !given.Includes(name) {
			continue
		}
		there := func(t Table) bool { return t.Name == name || slices.Contains(served[text], t.OID) }
		if !slices.ContainsFunc(s.Tables, there) {
			names = append(names, name)
		}
	}
	return names
}

// Unpublished reports whether the publication withholds rows of a table that a relay has served.
func (s State) Unpublished(cfg Config) bool {
	return s.withholds(cfg, s.Publication.record())
}

// withholds is [State.Unpublished] by a given record.
func (s State) withholds(cfg Config, m Mark) bool {
	for cfg, s := range s.Each(cfg) {
		_, served := m.Tables[cfg.Table.String()]
		if served && s.Table.HoldsRows() && (!s.Publication.Insert || s.Table.hidden()) {
			return true
		}
	}
	return false
}

// hidden reports whether the table can have rows that the slot does not send.
func (t *Table) hidden() bool {
	return !t.Published || t.RowFilter != nil || slices.ContainsFunc(t.Children, Child.hidden)
}

// fits reports whether the table has the columns that each event needs.
func (t *Table) fits(l outbox.Layout) bool {
	return !slices.ContainsFunc(l.Required(), func(name string) bool { return t.Column(name) == nil })
}

// Bearable returns the findings for a relay that can go on with its other tables: the failure that a table was dropped,
// or is not in the publication, becomes a warning. The slot sends no row of such a table, so the relay cannot confirm
// past one. A renamed table is still sent, so it stays a failure.
func (s State) Bearable(cfg Config, found finding.List) finding.List {
	served, _ := s.names(cfg)
	dropped := s.Publication != nil && s.Publication.OtherTables == 0 // a renamed table would count as another
	found = slices.Clone(found)
	var gone []*finding.Finding
	for i := range found {
		if code := found[i].Code; code == finding.TableNotPublished || code == finding.TableMissing && dropped {
			gone = append(gone, &found[i])
		}
	}
	// If no table is left, the relay has nothing to go on with, and the failures stay.
	if len(gone) < len(served) {
		for _, f := range gone {
			f.Level = finding.Warn
		}
	}
	return found
}
