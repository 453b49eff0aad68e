package slot

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
)

// columns lists the columns that relay reads, each with the level of a finding if it is missing.
func columns(l outbox.Layout) iter.Seq2[string, finding.Level] {
	return func(yield func(string, finding.Level) bool) {
		for _, name := range l.Required() {
			if !yield(name, finding.Fail) {
				return
			}
		}
		for _, name := range l.Optional() {
			if !yield(name, finding.Warn) {
				return
			}
		}
	}
}

// each judges one table after the other.
func (j *judge) each(one func(*judge)) {
	for cfg, state := range j.Each(j.cfg) {
		its := judge{State: state, cfg: cfg, on: j.on}
		one(&its)
		j.List = append(j.List, its.List...)
	}
}

// together judges the tables as a set. It fails if there are several and some have ids that are not UUIDs, which could
// collide in the stream. It warns of tables that match a pattern, but are not published yet.
func (j *judge) together() {
	var numbered []outbox.Table
	served, _ := j.names(j.cfg)
	for cfg, state := range j.Each(j.cfg) {
		if state.Table == nil {
			continue
		}
		if c := state.Table.Column(cfg.Layout.Column(outbox.ColumnID)); c != nil && !c.HoldsUUIDs() {
			numbered = append(numbered, cfg.Table)
		}
	}
	if len(served) > 1 && len(numbered) > 0 {
		j.Add(finding.Fail, "id", finding.IDNotUUID,
			"give these tables ids of type uuid, or each a relay with a slot and a stream of its own",
			"the ids of %s%s are numbers: two tables of one relay would use the same", join(numbered), j.on)
	}
	var waiting []outbox.Table
	for _, t := range j.Waiting(j.cfg) {
		waiting = append(waiting, t.Name)
	}
	if len(waiting) > 0 {
		j.Add(finding.Warn, "tables", finding.TableWaits, j.joinCommand(),
			"publication %s%s does not have %s yet: their events are not delivered", plain(j.cfg.Publication), j.on, join(waiting))
	}
}

// warnOfMissingColumns warns of each optional column that the user has named with --column, and that no table has.
// Events are delivered without it.
func (j *judge) warnOfMissingColumns() {
	for _, part := range outbox.Parts() {
		name := j.cfg.Layout.Column(part)
		implied := name == part || name == outbox.DebeziumLayout().Column(part)
		mappedByUser := !implied && name != ""
		if !mappedByUser || len(j.Tables) == 0 {
			continue
		}
		required := slices.Contains(j.cfg.Layout.Required(), name) // judge.table reports those
		exists := slices.ContainsFunc(j.Tables, func(t Table) bool { return t.Column(name) != nil })
		if required || exists {
			continue
		}
		t := &j.Tables[0]
		j.Add(finding.Warn, "columns", finding.ColumnUnknown, "correct --column "+quote.Shell(part+"="+name),
			"table %s%s %s", t.Name, j.on, t.lacks(name))
	}
}

// lacks describes missing columns.
func (t *Table) lacks(names ...string) string {
	texts := slices.Clone(names)
	for i, name := range names {
		if nearest := t.Nearest(name); nearest != "" {
			texts[i] += " (nearest: " + nearest + ")"
		}
	}
	return "has no column " + strings.Join(texts, ", ") + "; it has " + strings.Join(t.names(), ", ")
}

// LargeObjects returns the failure of a payload column that refers to large objects.
func (t *Table) LargeObjects(payload *Column) finding.Finding {
	alter := fmt.Sprintf("ALTER TABLE %s ALTER COLUMN %s TYPE bytea USING lo_get(%[2]s::oid);",
		t.Name.SQL(), plain(payload.Name))
	return finding.Finding{
		About: "columns", Level: finding.Fail, Code: finding.ColumnType,
		Text: fmt.Sprintf("column %s of %s refers to large objects: PostgreSQL publishes only their OIDs, not their bytes", payload.Name, t.Name),
		Fix: sqlfix.Noted(sqlfix.Locking(alter), "once the application writes bytea (Hibernate: no @Lob)",
			"as a role that owns the table and may read the large objects", sqlfix.Rewrites),
	}
}

// table judges whether j.Table exists, is logged, and has the layout's columns.
func (j *judge) table() {
	t := j.Table
	switch {
	case len(j.newNamesOfTable(j.cfg)) > 0:
		renamed := j.newNames(j.cfg)
		j.addTable("table", finding.Fail, finding.TableMissing, renamed.fix(j.cfg), "was renamed to %s", renamed.describe(j.cfg.Table))
		return
	case t == nil:
		j.addTable("table", finding.Fail, finding.TableMissing, j.missingTableFix(), "does not exist%s", j.otherTable())
		return
	case !t.HoldsRows():
		j.addTable("table", finding.Fail, finding.TableUnfit, "", "is no table (pg_class.relkind is %s)", t.Kind)
		return
	case t.Unlogged:
		fix := sqlfix.Noted(sqlfix.Locking("ALTER TABLE "+j.cfg.Table.SQL()+" SET LOGGED;"), sqlfix.Rewrites)
		j.addTable("table", finding.Fail, finding.TableUnfit, fix, "is unlogged: its rows are never in the WAL")
	case t.Kind == "p":
		j.OK("table", "%s is a partitioned table", j.cfg.Table)
	default:
		j.OK("table", "%s is a table", j.cfg.Table)
	}
	j.tableColumns()
}

// addTable adds a finding whose text begins with the table's name.
func (j *judge) addTable(about string, level finding.Level, code finding.Code, fix, text string, args ...any) {
	j.Add(level, about, code, fix, "table %s%s %s", j.cfg.Table, j.on, fmt.Sprintf(text, args...))
}

// missingTableFix returns the fix for a table that does not exist.
func (j *judge) missingTableFix() string {
	if fix := rightName(j.cfg, j.otherSlots); fix != "" { // the set-up of that slot names the table
		return fix
	}
	if len(j.cfg.Tables) == 1 && j.otherTable() != "" {
		return "" // --table is probably wrong, as the finding's text says
	}
	fix := j.SetupCommand(j.cfg)
	if j.Publication != nil { // an existing publication does not get the new table by itself
		create := j.cfg.Table
		create.Schema = cmp.Or(create.Schema, "public") // in any schema would do
		fix = "relay outbox create --table " + quote.Shell(create.String())
	}
	if len(j.cfg.Tables) > 1 {
		fix += "  # or leave the table out of --table"
	}
	return fix
}

// tableColumns judges whether j.Table has the layout's columns, in a form that PostgreSQL publishes.
func (j *judge) tableColumns() {
	t := j.Table
	var usable, missing []string
	for column, level := range columns(j.cfg.Layout) {
		switch c := t.Column(column); {
		case c == nil && level == finding.Fail:
			missing = append(missing, column)
		case c == nil: // an optional column
		case c.Generated && !j.publishesGenerated(column):
			j.addTable("columns", level, finding.ColumnGenerated, "", "generates the column %s, so PostgreSQL does not publish it", column)
		case c.Is("oid") && column == j.cfg.Layout.Column(outbox.ColumnPayload):
			j.List = append(j.List, t.LargeObjects(c))
		default:
			usable = append(usable, column+" "+c.Type)
		}
	}
	if len(missing) > 0 {
		j.addTable("columns", finding.Fail, finding.ColumnMissing, j.missingColumnsFix(missing), "%s", t.lacks(missing...))
	}
	if !j.Has("columns") {
		j.OK("columns", "%s", strings.Join(usable, ", "))
	}
}

// publishesGenerated reports whether the server sends a generated column. Before version 18 it never does, although 15
// lists such columns as published.
func (j *judge) publishesGenerated(column string) bool {
	return j.ServerVersion >= 180000 && slices.Contains(j.Table.Sent, column)
}

// names returns the names of the columns.
func (t *Table) names() []string {
	names := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		names[i] = c.Name
	}
	return names
}

// Types returns the types of the columns by name.
func (t *Table) Types() map[string]string {
	types := make(map[string]string, len(t.Columns))
	for _, c := range t.Columns {
		types[c.Name] = c.Type
	}
	return types
}

// HoldsRows reports whether the relation is a table, with or without partitions.
func (t *Table) HoldsRows() bool { return t != nil && (t.Kind == "r" || t.Kind == "p") }

// publishTable returns what adds the table to the publication. Of a table that no relay has served, relay slot create
// also records since when one does.
func (j *judge) publishTable(alter string) string {
	if _, served := j.Publication.Mark().Tables[j.cfg.Table.String()]; !served && len(j.cfg.Tables) > 1 {
		return j.joinCommand()
	}
	return alter + " ADD TABLE " + j.cfg.Table.SQL() + ";  -- then relay repair sends the events that were written before"
}

// joinCommand returns the command that adds the unpublished tables to the slot.
func (j *judge) joinCommand() string {
	return human.Commented(j.cfg.Command("relay slot create"), human.BesideJob)
}

// otherTable returns a hint for a user who may have forgotten --table.
func (j *judge) otherTable() string {
	if j.Publication == nil || j.Publication.OtherTables == 0 {
		return ""
	}
	return ". The publication has another table: is --table right?"
}
