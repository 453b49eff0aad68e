package slot

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/relay/relay/outbox"
)

// RenumberSQL returns the statement that inserts rows again with new ids, so that they are delivered like any other.
// ids is the rest of a condition on the id, such as "IN (1, 2)". The result is empty unless the id is a uuid or has a
// default.
func (c Config) RenumberSQL(t *Table, ids string) string {
	id := t.Column(c.Layout.Column(outbox.ColumnID))
	if id == nil || id.Generated {
		return ""
	}
	others := Table{Columns: slices.DeleteFunc(slices.Clone(t.Columns), func(c Column) bool { return c.Name == id.Name })}
	list, overriding := others.written()
	into := list
	values := list
	returned := "*"
	order := plain(id.Name)
	switch {
	case cmp.Or(id.Base, id.Type) == "uuid":
		into = plain(id.Name) + ", " + list
		values = "gen_random_uuid(), " + list
		// A uuid has no order, so the rows are inserted by the age of their transactions, and then by their place.
		returned = "*, age(xmin) AS relay_age, ctid AS relay_place"
		order = "relay_age DESC, relay_place"
	case !id.Default:
		return ""
	}
	table := plain(c.Table.Schema) + "." + plain(c.Table.Name)
	return fmt.Sprintf("WITH old AS (DELETE FROM %s WHERE %s %s RETURNING %s) INSERT INTO %s (%s)%s SELECT %s FROM old ORDER BY %s;",
		table, plain(id.Name), ids, returned, table, into, overriding, values, order)
}
