package slot

import (
	"slices"

	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
)

// missingColumnsFix returns the fix for required columns that j.Table lacks. It follows a rename with --column, because
// the WAL has each row with the column names of its time: restoring a column leaves the slot with rows that lack it.
func (j *judge) missingColumnsFix(missing []string) string {
	if j.Fresh(j.cfg) {
		return j.cfg.Command("relay doctor") + "  # prints the flags for this table"
	}
	const restore = "restoring the column blocks the slot until a relay repair, which loses the pending events whose rows are deleted"
	hasColumn := func(t Table) bool { return t.Column(missing[0]) != nil }
	if slices.ContainsFunc(j.Tables, hasColumn) {
		return "the tables share one --column mapping, so the column needs the same name in all of them\n" + restore
	}
	if !slices.Contains(partColumns(j.cfg.Layout), missing[0]) { // only a template has it
		return "if the column was renamed, keep its new name, and use that in --subject and --header\n" + restore
	}
	condition := "if the column was renamed"
	newName := "NEW_NAME"
	if unread := j.Table.unreadColumns(j.cfg.Layout); len(missing) == 1 && len(unread) == 1 {
		newName = unread[0]
		condition += " to " + plain(newName)
	}
	return condition + ", keep that name, and start the relays with these flags, which loses no event:\n" +
		j.cfg.Command("relay run") + columnFlags(j.cfg.Layout, missing, newName) + "\n" + restore
}

// columnFlags returns the flags that map the parts of the missing columns to newName. They repeat the layout's other
// mappings, because --column replaces the whole stored list.
func columnFlags(l outbox.Layout, missing []string, newName string) string {
	var flags []human.Flag
	for _, part := range outbox.Parts() {
		switch column := l.Column(part); {
		case slices.Contains(missing, column):
			flags = append(flags, human.Flag{Name: "column", Value: part + "=" + newName})
		case column != part:
			flags = append(flags, human.Flag{Name: "column", Value: part + "=" + column})
		}
	}
	if slices.Contains(missing, l.Column(outbox.ColumnID)) { // relay refuses another id column without it
		flags = append(flags, human.Flag{Name: "change-setup"})
	}
	return human.Arguments(flags...)
}

// partColumns returns the columns that a layout has for the parts of an event.
func partColumns(l outbox.Layout) (names []string) {
	for _, part := range outbox.Parts() {
		names = append(names, l.Column(part))
	}
	return names
}

// unreadColumns returns the table's columns that a layout does not use. A renamed column is one of them.
func (t *Table) unreadColumns(l outbox.Layout) []string {
	read := slices.Concat(partColumns(l), l.Required(), l.Optional())
	return slices.DeleteFunc(t.names(), func(name string) bool { return slices.Contains(read, name) })
}
