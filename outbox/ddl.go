package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// DefaultPayloadType is the type of the payload column if [DDLOptions] has none.
const DefaultPayloadType = "jsonb"

// ErrPayloadType is the error of a payload type that an outbox cannot have.
var ErrPayloadType = errors.New("want jsonb, json, text or bytea")

// ErrNotOutbox is the error of a relation that has the outbox's name and cannot be an outbox.
var ErrNotOutbox = errors.New("not an outbox table")

// DDLOptions configure a new outbox table.
type DDLOptions struct {
	PayloadType string // jsonb, json, text or bytea; "": DefaultPayloadType
	// PartitionByDay partitions the table by the days of created_at, so that old events can be dropped with their
	// partition. [PartitionDDL] makes the partitions. The key is then (id, created_at), and PostgreSQL no longer
	// refuses an id that is used twice.
	PartitionByDay bool
	Check          CheckOptions // of the constraint that refuses malformed events and oversized payloads
	// CheckFunction puts the rules into a [CheckFunction]. An INSERT then costs less, and its error names the rule, but
	// tools that copy a table without functions fail.
	CheckFunction bool
	// OrderedIDs makes [OrderedIDDefault] the default of the id, in place of a random UUID.
	OrderedIDs bool
}

// OrderedIDDefault is an SQL expression for a UUID of version 7: the time in milliseconds, and 74 random bits. Such ids
// go to the end of the primary key's index, whereas a random one usually makes PostgreSQL write a whole index page to
// the WAL.
//
// It needs neither PostgreSQL 18 nor an extension. The coalesce only keeps it from ending in a cast, which some schema
// tools cut off.
const OrderedIDDefault = `coalesce((lpad(to_hex((date_part('epoch', clock_timestamp()) * 1000)::bigint), 12, '0')` +
	` || '7' || substr(gen_random_uuid()::text, 16))::uuid)`

// PayloadTypes returns the types that the payload column of a new outbox may have.
func PayloadTypes() []string { return []string{"jsonb", "json", "text", "bytea"} }

// DDL returns the statements that create an outbox table, its index and its constraint, with a comment on each column.
// A further column that the subject uses gets the type text, and is NOT NULL.
// Some migration tools split a script at each semicolon, so one stands only at the end of a statement, and in the body
// of a [CheckFunction].
func DDL(t Table, o DDLOptions) (string, error) {
	payload := cmp.Or(o.PayloadType, DefaultPayloadType)
	if !slices.Contains(PayloadTypes(), payload) {
		return "", fmt.Errorf("payload type %q: %w", payload, ErrPayloadType)
	}
	partitionBy := ""
	var constraints []string // of the table; they follow the columns
	if o.PartitionByDay {
		partitionBy = " PARTITION BY RANGE (" + ColumnCreatedAt + ")"
		constraints = append(constraints, "  PRIMARY KEY ("+ColumnID+", "+ColumnCreatedAt+")")
	}
	types := map[string]string{
		ColumnID: "uuid", ColumnTopic: "text", ColumnPayload: payload, ColumnAggregateID: "text", ColumnSequence: "bigint", ColumnHeaders: "jsonb",
		ColumnCreatedAt: "timestamptz",
	}
	further := o.Check.Layout.furtherSubjectColumns()
	for _, name := range further {
		types[name] = "text"
	}
	const why = "-- an event that can never be stored would stop the relay"
	if !o.CheckFunction {
		constraints = append(constraints, "  CONSTRAINT "+CheckName+" CHECK (     "+why+"\n        "+checkSQL(types, o.Check, ColumnID, ColumnTopic)+")")
	}
	ddl := "CREATE TABLE " + t.statementName() + " (\n"
	ddl += columnLines(types, o.idConstraint(), further, constraints != nil)
	if constraints != nil {
		ddl += strings.Join(constraints, ",\n") + "\n"
	}
	ddl += fmt.Sprintf(")%s;\nCREATE INDEX ON %s (%s);   -- to count and delete by age\n",
		partitionBy, t.statementName(), ColumnCreatedAt)
	if !o.CheckFunction {
		return ddl, nil
	}
	// The function comes after the table, so that two sessions which run this at once conflict on the table.
	f := NewCheckFunction(t, types, o.Check)
	return ddl + fmt.Sprintf("\n%s\n%s\nALTER TABLE %s ADD CONSTRAINT %s   %s\n  CHECK (%s);\n",
		f.Create, f.Grant, t.statementName(), CheckName, why, f.Call), nil
}

// idConstraint returns what follows the type in the definition of the column id. A long default has a line of its own.
func (o DDLOptions) idConstraint() string {
	constraint := "PRIMARY KEY"
	if o.PartitionByDay { // the key is then a constraint of the table
		constraint = "NOT NULL"
	}
	if o.OrderedIDs {
		return constraint + "\n    DEFAULT " + OrderedIDDefault
	}
	return constraint + " DEFAULT gen_random_uuid()"
}

// columnLines returns the definitions of a new outbox's columns, each with its comment: relay's own, and then the
// further ones of the subject. If constraints of the table follow, the last definition ends with a comma, too.
func columnLines(
	types map[string]string, idConstraint string, further []string, constraintsFollow bool,
) (lines string) {
	type column struct{ name, constraint, comment string }
	columns := []column{
		{ColumnID, idConstraint, "the event's id, never used twice"},
		{ColumnTopic, "NOT NULL", "what happened, 'order.created', and part of the subject"},
		{ColumnPayload, "NOT NULL", "the message's body, sent as it is stored"},
		{ColumnAggregateID, "", "scope of ordering, for example the order's id"},
		{ColumnSequence, "", "number inside the aggregate, if the application numbers its events"},
		{ColumnHeaders, "", "further message headers: a JSON object"},
		{ColumnCreatedAt, "NOT NULL DEFAULT clock_timestamp()", "when the application wrote the event"},
	}
	for _, name := range further {
		columns = append(columns, column{name, "NOT NULL", "part of the subject"})
	}
	for i, c := range columns {
		definition := strings.TrimSpace(fmt.Sprintf("%-11s %s", types[c.name], c.constraint))
		if i < len(columns)-1 || constraintsFollow {
			definition += ","
		}
		name := c.name
		if slices.Contains(further, name) { // it can be a keyword, or have capitals
			name = pgx.Identifier{name}.Sanitize()
		}
		// The default of ordered ids has a line of its own, which comes after the column's comment.
		definition, secondLine, hasSecondLine := strings.Cut(definition, "\n")
		lines += fmt.Sprintf("  %-12s %-51s -- %s\n", name, definition, c.comment)
		if hasSecondLine {
			lines += secondLine + "\n"
		}
	}
	return lines
}

// Create creates the outbox table t, in a schema that exists. It leaves an existing table with the required columns as
// it is, and reports existed. For any other relation of that name the error wraps [ErrNotOutbox].
func Create(ctx context.Context, conn *pgx.Conn, t Table, o DDLOptions) (existed bool, err error) {
	ddl, err := DDL(t, o)
	if err != nil {
		return false, err
	}
	if existed, err = existing(ctx, conn, t, o.Check.Layout); existed || err != nil {
		return existed, err
	}
	if !o.Check.Layout.fitsOwnTable() {
		return false, fmt.Errorf("%s does not exist, and relay creates no tables with other columns than its own: %w", t, ErrNotOutbox)
	}
	if _, err = conn.Exec(ctx, ddl); err == nil {
		return false, nil
	}
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		const (
			duplicateTable    = "42P07"
			uniqueViolation   = "23505"
			duplicateObject   = "42710"
			invalidSchemaName = "3F000"
		)
		switch refused.Code {
		case duplicateTable, uniqueViolation, duplicateObject: // somebody else has just created the table
			if existed, lookErr := existing(ctx, conn, t, o.Check.Layout); existed || lookErr != nil {
				return existed, lookErr
			}
		case invalidSchemaName:
			err = fmt.Errorf("the schema does not exist, CREATE SCHEMA %s first: %w", pgx.Identifier{t.Schema}.Sanitize(), err)
		}
	}
	return false, fmt.Errorf("create table %s: %w", t, err)
}

// existing reports whether an outbox table of this name exists. Another relation of the name is an error.
func existing(ctx context.Context, conn *pgx.Conn, t Table, l Layout) (bool, error) {
	var kind string
	var columns []string
	err := conn.QueryRow(ctx, `
		SELECT c.relkind::text, ARRAY(
			SELECT a.attname::text FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2`, t.Schema, t.Name).Scan(&kind, &columns)
	if errors.Is(err, pgx.ErrNoRows) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("look for table %s: %w", t, err)
	}
	const ordinaryTable, partitionedTable = "r", "p"
	if kind != ordinaryTable && kind != partitionedTable {
		return false, fmt.Errorf("%s exists and is not a table: %w", t, ErrNotOutbox)
	}
	missing := slices.DeleteFunc(l.Required(), func(name string) bool { return slices.Contains(columns, name) })
	if len(missing) > 0 {
		return false, fmt.Errorf("%s exists without the required columns %s: %w", t, strings.Join(missing, ", "), ErrNotOutbox)
	}
	return true, nil
}

// statementName returns the shortest form of the name that is safe in a statement. A reserved word needs quotes before
// a dot, and none after it.
func (t Table) statementName() string {
	if t.Schema == "public" {
		return t.String()
	}
	return t.SQL()
}
