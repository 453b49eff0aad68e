package fit

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

const defaultsSQL = `SELECT a.attname::text, coalesce(pg_get_expr(d.adbin, d.adrelid), pg_get_expr(t.typdefaultbin, 0), '')
	FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
	WHERE a.attrelid = $1::oid AND a.attnum > 0 AND a.attgenerated = ''`

// literal matches a quoted constant. pg_get_expr begins any other expression with a name or a parenthesis.
var literal = regexp.MustCompile(`^'([^']|'')*'`)

// defaults has the constant defaults of a table's columns as SQL literals. A row with them is as likely as a sampled
// one. Other defaults are never evaluated: they may have effects.
type defaults map[string]string

// readDefaults returns the defaults of a table's columns that are quoted constants, as SQL literals by the column's
// name. Other defaults are left out, because evaluating them may have effects.
func readDefaults(ctx context.Context, tx pgx.Tx, t *slot.Table) (defaults, error) {
	d := defaults{}
	var name, expression string
	rows, _ := tx.Query(ctx, defaultsSQL, pgx.QueryExecModeExec, t.OID) // rows has its error
	_, err := pgx.ForEachRow(rows, []any{&name, &expression}, func() error {
		if value := literal.FindString(expression); value != "" {
			d[name] = value
		}
		return nil
	})
	return d, err
}

// badDefault is a column whose default makes a poison event.
type badDefault struct{ column, reason string }

// try returns the first constant default that makes an event unstorable, or nil. It decodes one made-up row for each
// column with such a default that the layout reads. The id is skipped: it has to be unique, so no application relies on
// its constant default.
func (d defaults) try(ctx context.Context, tx pgx.Tx, t *slot.Table, l outbox.Layout) (bad *badDefault, err error) {
	for _, name := range slices.Concat(l.Required(), l.Optional()) {
		if d[name] == "" || name == l.Column(outbox.ColumnID) {
			continue
		}
		err = decode(ctx, tx, t, l, d.row(t, l, name), func(poison *outbox.PoisonError) {
			if poison != nil {
				bad = &badDefault{name, poison.Reason}
			}
		})
		if bad != nil || err != nil {
			break
		}
	}
	return bad, err
}

// row returns a query for a row with the default of one column, and harmless values in the others.
func (d defaults) row(t *slot.Table, l outbox.Layout, column string) string {
	values := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		value := "'1'::text"
		switch {
		case c.Name == column && c.Is("character"): // it is padded with blanks
			value = d[column] + "::" + c.Type
		case c.Name == column:
			value = d[column] + "::text"
		case c.Name == l.Column(outbox.ColumnHeaders):
			value = "'{}'::text"
		case c.Is("bytea"):
			value = "'1'::bytea"
		}
		values[i] = value + " AS " + identifier(c.Name)
	}
	return "SELECT " + strings.Join(values, ", ")
}

// fix is the advice for a layout that is to stay.
func (b *badDefault) fix() string {
	return "change the default of column " + b.column + ", or map other columns with --column and --subject"
}
