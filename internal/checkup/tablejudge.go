package checkup

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/fit"
	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// judgeColumns returns only the findings about the columns of cfg's layout.
func (e Postgres) judgeColumns(cfg slot.Config) finding.List {
	j := postgresJudge{Postgres: e, cfg: cfg}
	j.each((*postgresJudge).columns)
	return j.List
}

// columns judges the table's columns.
func (j *postgresJudge) columns() {
	if !j.Table.HoldsRows() {
		return
	}
	j.nullable()
	j.types()
	j.id()
}

// column returns the table's column for a part of an event, or nil.
func (j *postgresJudge) column(part string) *slot.Column {
	return j.Table.Column(j.cfg.Layout.Column(part))
}

func (j *postgresJudge) nullable() {
	for _, part := range []string{outbox.ColumnID, outbox.ColumnTopic} {
		if column := j.column(part); column != nil && !column.NotNull && slices.Contains(j.cfg.Layout.Required(), column.Name) {
			j.Add(finding.Warn, "columns", finding.ColumnNullable,
				"ALTER TABLE "+j.cfg.Table.SQL()+" ALTER COLUMN "+j.cfg.Column(part)+" SET NOT NULL;",
				"%s may be NULL: a row without it halts the relay", column.Name)
		}
	}
}

func (j *postgresJudge) types() {
	if column := j.column(outbox.ColumnPayload); column != nil &&
		!typeIn(column, "jsonb", "json", "text", "bytea", "character varying", "oid") { // slot refuses the last
		j.Add(finding.Warn, "columns", finding.ColumnType, "", "%s is %s: consumers get the text that PostgreSQL makes of it",
			column.Name, column.Type)
	}
	if column := j.column(outbox.ColumnHeaders); column != nil &&
		!column.Is("jsonb", "json") && !column.HoldsText() {
		j.Add(finding.Fail, "columns", finding.ColumnType,
			fmt.Sprintf("ALTER TABLE %s ALTER COLUMN %[2]s TYPE jsonb USING to_jsonb(%[2]s);", j.cfg.Table.SQL(), j.cfg.Column(outbox.ColumnHeaders)),
			"%s is %s, not a JSON object: the first row that has some halts the relay", column.Name, column.Type)
	}
}

// judgeCheck reports whether the tables refuse poison events; the fix adds the constraint. A table that cannot have one is
// left out.
func (e Postgres) judgeCheck(ctx context.Context, conn *pgx.Conn, cfg slot.Config, o outbox.CheckOptions) (l finding.List) {
	for cfg, e := range e.each(cfg) {
		switch {
		case !checkable(e.Table, o) || e.Table.IsPartition:
		case e.CheckOutdated:
			fix, remark := fit.Recommend(ctx, conn, e.Table, o, replaceCheck(cfg.Table, e.Table.Types(), o))
			l.Add(finding.Warn, "table_check", finding.TableUnchecked, fix, "%s has the %s of an earlier release, which refuses JSON null "+
				"and numbers in headers and may accept names like @type: update it once all relays are upgraded%s", cfg.Table, outbox.CheckName, remark)
		case e.Check && o.MessageBytes > 0 && e.CheckBytes > o.MessageBytes:
			l.OK("table_check", "%s refuses malformed rows, but admits payloads of up to %s, over the message limit of %s",
				outbox.CheckName, human.Size(int64(e.CheckBytes)), human.Size(int64(o.MessageBytes)))
		case e.Check:
			l.OK("table_check", "%s refuses rows that can never be stored", outbox.CheckName)
		default:
			fix, remark := fit.Recommend(ctx, conn, e.Table, o, outbox.AddCheck(cfg.Table, e.Table.Types(), o))
			l.Add(finding.Warn, "table_check", finding.TableUnchecked, fix,
				"%s takes rows that can never be stored, and one of them halts the relay for all%s", cfg.Table, remark)
		}
	}
	return l
}

// replaceCheck drops and adds the constraint in one statement, so that the table is never without it.
func replaceCheck(t outbox.Table, types map[string]string, o outbox.CheckOptions) string {
	alter := "ALTER TABLE " + t.SQL()
	return alter + " DROP CONSTRAINT " + outbox.CheckName + "," + strings.TrimPrefix(outbox.AddCheck(t, types, o), alter)
}

// checkable reports whether the table has all columns that the check constraint needs.
func checkable(t *slot.Table, o outbox.CheckOptions) bool {
	return t.HoldsRows() && !slices.ContainsFunc(o.Layout.Required(), func(name string) bool { return t.Column(name) == nil })
}

func typeIn(column *slot.Column, types ...string) bool {
	name, _, _ := strings.Cut(column.Type, "(")
	return slices.Contains(types, name)
}

// id judges whether an id can be used twice.
func (j *postgresJudge) id() {
	column := j.column(outbox.ColumnID)
	if column == nil {
		return
	}
	if !column.HoldsUUIDs() {
		j.Add(finding.Warn, "id", finding.IDNotUUID, "",
			"%s is %s: numbers that start again, for example after TRUNCATE ... RESTART IDENTITY or a restore, "+
				"are taken for events that are stored already", column.Name, column.Type)
	}
	if !j.IDKey {
		fix := "CREATE UNIQUE INDEX CONCURRENTLY ON " + j.cfg.Table.SQL() + " (" + j.cfg.Column(outbox.ColumnID) + ");"
		if j.Table.Kind == "p" { // PostgreSQL wants the partition key in it, and refuses CONCURRENTLY
			fix = "make a unique index on the partition key and " + column.Name
		}
		j.Add(finding.Warn, "id", finding.IDNotUnique, fix,
			"no unique index on %s: the second event of an id is taken for the first one and not stored", column.Name)
	}
	if !j.Has("id") {
		j.OK("id", "%s, unique", column.Type)
	}
}
