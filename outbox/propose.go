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
			name := strings.ToLower(strings.ReplaceAll(column, "_", ""))
			matches := func(pattern string) bool {
				matched, _ := path.Match(pattern, name) // the patterns are well-formed
				return matched
			}
			// A pattern in except rules a name out, unless the name is listed literally.
			likely := name == pattern || matches(pattern) && !slices.ContainsFunc(strings.Fields(except), matches)
			if likely && suits(part, types[column]) && !slices.Contains(columns, column) {
				columns = append(columns, column)
			}
		}
	}
	return columns
}

// Propose returns the flags of relay for a table of another program, each with its value, judged by the names and types
// of the columns. It returns nil if no column can be the id, the topic or the payload.
//
// Deprecated: The flags may not work for the table's rows. relay doctor tests the [Candidates] against them.
func Propose(types map[string]string) (flags [][2]string) {
	if types["aggregatetype"] != "" && types["aggregateid"] != "" && types[ColumnPayload] != "" && types[ColumnID] != "" {
		return [][2]string{{"--layout", "debezium"}}
	}
	// For these parts, the column's type must begin so: whether another type works, only a sample of rows could tell.
	// Any other part has the empty prefix, which every type has.
	typePrefix := map[string]string{ColumnHeaders: "json", ColumnCreatedAt: "timestamp"}
	for _, part := range Parts() {
		otherType := func(column string) bool { return !strings.HasPrefix(types[column], typePrefix[part]) }
		columns := slices.DeleteFunc(Candidates(types, part), otherType)
		firstUUID := slices.IndexFunc(columns, func(column string) bool { return types[column] == "uuid" })
		if part == ColumnID && firstUUID > 0 {
			columns = columns[firstUUID:] // prefer a UUID as the id, because a number may come twice
		}
		switch {
		case len(columns) == 0 && slices.Contains(RequiredColumns(), part):
			return nil
		case len(columns) > 0 && columns[0] != part: // a column that is named like its part needs no flag
			flags = append(flags, [2]string{"--column", part + "=" + columns[0]})
		}
	}
	return flags
}
