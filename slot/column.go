package slot

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"
)

// Is reports whether the column has one of the types, with any modifier, or is of a domain over one.
func (c *Column) Is(types ...string) bool {
	// The modifier can be in the middle, as in "timestamp(3) with time zone".
	before, rest, _ := strings.Cut(cmp.Or(c.Base, c.Type), "(")
	_, after, _ := strings.Cut(rest, ")")
	return slices.Contains(types, before+after)
}

// HoldsText reports whether the column has a character type.
func (c *Column) HoldsText() bool { return c.Is("text", "character varying", "character") }

// HoldsUUIDs reports whether the column can have ids that no other table has.
func (c *Column) HoldsUUIDs() bool { return c.Is("uuid") || c.HoldsText() }

// Zoneless reports whether the column is a timestamp without a time zone, which [Column.Instant] reads as UTC.
func (c *Column) Zoneless() bool { return c != nil && c.Is("timestamp without time zone") }

// epochSQL takes the unit from the magnitude: from September 2001 to 2286 the ranges of seconds, milliseconds,
// microseconds and nanoseconds are disjoint.
const epochSQL = `to_timestamp(CASE WHEN %[1]s BETWEEN 1e9 AND 1e10 THEN %[1]s::float8 WHEN %[1]s BETWEEN 1e12 AND 1e13 THEN %[1]s::float8 / 1e3
	WHEN %[1]s BETWEEN 1e15 AND 1e16 THEN %[1]s::float8 / 1e6 WHEN %[1]s BETWEEN 1e18 AND 1e19 THEN %[1]s::float8 / 1e9 END)`

// rfc3339SQL adds the days to the first of the month, so that no text, not even 30 February, makes the cast fail.
const rfc3339SQL = `(CASE WHEN %[1]s::text COLLATE "C" ~ ('^[12][0-9]{3}-(0[1-9]|1[012])-(0[1-9]|[12][0-9]|3[01])[T ]' ||
	'([01][0-9]|2[0-3])(:[0-5][0-9]){2}([.][0-9]{1,9})?(Z|[+-](0[0-9]|1[0-4])(:?[0-5][0-9])?)$')
	THEN overlay(%[1]s::text PLACING '01' FROM 9)::timestamptz + (substr(%[1]s, 9, 2)::int - 1) * interval '24 hours' END)`

// Instant returns an SQL expression for the column's value as a timestamptz. It does not depend on the session's time
// zone, and is NULL for a value that is not a time. Instant returns "" for a nil column, and for a type that cannot
// hold a time.
func (c *Column) Instant() string {
	switch {
	case c == nil:
	case c.Is("timestamp with time zone"):
		return plain(c.Name)
	case c.Zoneless():
		return "(" + plain(c.Name) + " AT TIME ZONE 'UTC')"
	case c.Is("integer", "bigint", "numeric", "double precision"):
		return fmt.Sprintf(epochSQL, plain(c.Name))
	case c.HoldsText():
		return fmt.Sprintf(rfc3339SQL, plain(c.Name))
	}
	return ""
}

// Nearest returns the column that a misspelt name most likely means, or "".
func (t *Table) Nearest(name string) (nearest string) {
	fold := func(s string) string { return strings.ToLower(strings.NewReplacer("_", "", `"`, "").Replace(s)) }
	// A match may differ in a third of the letters, or in two, but never in more than half. A column must be nearer
	// than toBeat, hence the + 1.
	toBeat := min(len(name)/2, max(2, len(name)/3)) + 1
	for _, c := range t.Columns {
		if d := levenshtein.ComputeDistance(fold(name), fold(c.Name)); d < toBeat {
			nearest = c.Name
			toBeat = d
		}
	}
	return nearest
}
