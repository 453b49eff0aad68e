package outbox

import (
	"maps"
	"path"
	"slices"
	"strings"
)

// usualNames returns patterns for the name of a part's column, the likeliest first, and patterns that rule a name out
// unless it is listed literally. Case and underscores do not count.
func usualNames(part string) (patterns, except string) {
	switch part {
	case ColumnID:
		return "eventid messageid uuid identifier eventidentifier eventuuid messageuuid guid ulid id", ""
	case ColumnTopic:
		return "topic eventtype messagetype eventname event payloadtype type destination name recordtype subject routingkey " +
				"messagename typename channel queue queuename kind *topic* *eventtype* *messagetype* *class *classname *typename aggregatetype",
			"*error* *exception*"
	case ColumnPayload:
		return "payload body data content *payload message serializedevent eventdata *body *data *content *json *payload* *properties value",
			"*meta* *header* *error* *type *id"
	case ColumnAggregateID:
		return "aggregateid aggregateidentifier aggregatekey aggregateuuid aggregaterootid entityid streamid eventkey recordkey " +
			"messagekey partitionkey key", ""
	case ColumnSequence:
		return "sequence aggregateversion", ""
	case ColumnHeaders:
		return "headers metadata *headers *metadata header headerbag header*json headermap", ""
	case ColumnCreatedAt:
		return "createdat occurredat createdon senttime created timestamp publicationdate creationtime " +
			"*creat* insert* *occur* added* *added enqueued* recorded* raised* emitted* *timestamp* eventtime eventdate time date ts", "*by creator* *id *last* *update*"
	}
	return "", ""
}

// suits reports whether a column of a type, as PostgreSQL spells it, can hold a part of an event.
func suits(part, typ string) bool {
	name, _, _ := strings.Cut(typ, "(")
	is := func(names ...string) bool { return slices.Contains(names, name) }
	text := is("text", "character", "character varying")
	number := is("smallint", "integer", "bigint", "numeric")
	switch part {
	case ColumnID:
		return text || number || is("uuid", "bytea")
	case ColumnTopic: // an enum's type can have any name, so this lists the types that do not suit
		return !is("uuid", "json", "jsonb", "bytea", "oid", "boolean", "date", "xml") && !strings.HasPrefix(typ, "time") && !strings.HasSuffix(typ, "[]")
	case ColumnPayload:
		return text || is("jsonb", "json", "bytea", "xml", "oid")
	case ColumnHeaders:
		return text || is("jsonb", "json")
	case ColumnCreatedAt:
		return strings.HasPrefix(typ, "timestamp") || text || number || is("double precision")
	}
	return true
}

// Candidates returns the columns that may hold a part of an event, judging by their names and types, the likeliest
// first. types has the type of each column as PostgreSQL spells it.
func Candidates(types map[string]string, part string) (columns []string) {
	patterns, except := usualNames(part)
	names := slices.Sorted(maps.Keys(types))
	for pattern := range strings.FieldsSeq(patterns) {
		for _, column := range names {
			if nameFits(column, pattern, except) && suits(part, types[column]) && !slices.Contains(columns, column) {
				columns = append(columns, column)
			}
		}
	}
	return columns
}

// nameFits reports whether a column's name, without case and underscores, is pattern itself, or else matches it and
// none of the patterns in except.
func nameFits(column, pattern, except string) bool {
	name := strings.ToLower(strings.ReplaceAll(column, "_", ""))
	if name == pattern {
		return true
	}
	matches := func(p string) bool {
		matched, _ := path.Match(p, name) // the patterns are well-formed
		return matched
	}
	return matches(pattern) && !slices.ContainsFunc(strings.Fields(except), matches)
}

// Propose returns the flags of relay for a table of another program, each with its value, judged by the names and types
// of the columns. It returns nil if no column can be the id, the topic or the payload.
//
// Deprecated: The flags may not work for the table's rows. relay doctor tests the [Candidates] against them.
func Propose(types map[string]string) (flags [][2]string) {
	if types["aggregatetype"] != "" && types["aggregateid"] != "" && types[ColumnPayload] != "" && types[ColumnID] != "" {
		return [][2]string{{"--layout", "debezium"}}
	}
	for _, part := range Parts() {
		columns := safeCandidates(types, part)
		switch {
		case len(columns) == 0 && slices.Contains(RequiredColumns(), part):
			return nil
		case len(columns) > 0 && columns[0] != part: // a column that is named like its part needs no flag
			flags = append(flags, [2]string{"--column", part + "=" + columns[0]})
		}
	}
	return flags
}

// safeCandidates returns the Candidates for a part, the best first. For headers and created_at it keeps only the usual
// types: whether another type works, only a sample of rows could tell.
func safeCandidates(types map[string]string, part string) []string {
	columns := Candidates(types, part)
	lacksType := func(prefix string) func(string) bool {
		return func(column string) bool { return !strings.HasPrefix(types[column], prefix) }
	}
	switch part {
	case ColumnHeaders:
		return slices.DeleteFunc(columns, lacksType("json"))
	case ColumnCreatedAt:
		return slices.DeleteFunc(columns, lacksType("timestamp"))
	case ColumnID: // prefer a UUID, because a number may come twice
		if i := slices.IndexFunc(columns, func(column string) bool { return types[column] == "uuid" }); i >= 0 {
			return columns[i:]
		}
	}
	return columns
}
