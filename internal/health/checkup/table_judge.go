package checkup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/sqlfix"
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
			alter := "ALTER TABLE " + j.cfg.Table.SQL() + " ALTER COLUMN " + j.cfg.Column(part) + " SET NOT NULL;"
			j.Add(finding.Warn, "columns", finding.ColumnNullable, sqlfix.Noted(sqlfix.Locking(alter), sqlfix.Scans),
				"%s may be NULL: a row without it halts the relay", column.Name)
		}
	}
}

// types judges the types of the payload and headers columns. An unusual type of the payload is a warning, and headers
// that are neither JSON nor text are a failure.
func (j *postgresJudge) types() {
	// The type oid is listed only because package slot reports it already.
	noWarning := []string{"jsonb", "json", "text", "bytea", "character varying", "oid"}
	if column := j.column(outbox.ColumnPayload); column != nil && !typeIn(column, noWarning...) {
		j.Add(finding.Warn, "columns", finding.ColumnType, "", "%s is %s: consumers get the text that PostgreSQL makes of it",
			column.Name, column.Type)
	}
	if column := j.column(outbox.ColumnHeaders); column != nil &&
		!column.Is("jsonb", "json") && !column.HoldsText() {
		alter := fmt.Sprintf("ALTER TABLE %s ALTER COLUMN %[2]s TYPE jsonb USING to_jsonb(%[2]s);",
			j.cfg.Table.SQL(), j.cfg.Column(outbox.ColumnHeaders))
		j.Add(finding.Fail, "columns", finding.ColumnType, sqlfix.Noted(sqlfix.Locking(alter), sqlfix.Rewrites),
			"%s is %s, not a JSON object: the first row that has some halts the relay", column.Name, column.Type)
	}
}

func typeIn(column *slot.Column, types ...string) bool {
	name, _, _ := strings.Cut(column.Type, "(")
	return slices.Contains(types, name)
}

// id judges whether an event's id can be used twice: it warns of a column that holds no UUIDs, and of one without a
// unique index.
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
		if j.Table.Kind == "p" { // partitioned: the index must include the partition key, and CONCURRENTLY is refused
			fix = "make a unique index on the partition key and " + column.Name
		}
		j.Add(finding.Warn, "id", finding.IDNotUnique, fix,
			"no unique index on %s: the second event of an id is taken for the first one and not stored", column.Name)
	}
	if !j.Has("id") {
		j.OK("id", "%s, unique", column.Type)
	}
}
