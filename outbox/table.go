package outbox

import (
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// DefaultTable is the outbox table of a relay that is given none.
const DefaultTable = "public.outbox"

// ErrTable is the error of a malformed table name.
var ErrTable = errors.New(`want table, schema.table or "Schema"."Table"`)

// Table is the name of a table as the catalogue has it: folded to lower case, without quotes. Without a schema it
// stands for the tables of this name in all schemas, which only a relay can use.
type Table struct{ Schema, Name string }

// ParseTable reads a table name as SQL does: it folds parts without quotes to lower case, and takes parts in double
// quotes literally. The default schema is public, and *.name has none. The error wraps ErrTable.
func ParseTable(s string) (Table, error) {
	name, everywhere := strings.CutPrefix(s, "*.")
	parts := parseIdentifiers(name)
	for _, part := range parts {
		if len(part) > maxNameBytes {
			return Table{}, fmt.Errorf("table %q: %w", s, fmt.Errorf("a name of %d bytes is over the limit of %d: %w", len(part), maxNameBytes, ErrTable))
		}
	}
	switch {
	case everywhere && len(parts) == 1:
		return Table{Name: parts[0]}, nil
	case len(parts) == 1:
		return Table{Schema: "public", Name: parts[0]}, nil
	case !everywhere && len(parts) == 2:
		return Table{Schema: parts[0], Name: parts[1]}, nil
	}
	return Table{}, fmt.Errorf("table %q: %w", s, ErrTable)
}

// SQL returns the name for a statement, each part in quotes.
func (t Table) SQL() string { return pgx.Identifier{t.Schema, t.Name}.Sanitize() }

// String returns the name as a person would type it, with quotes only where SQL needs them.
func (t Table) String() string {
	if t.Schema == "" {
		return "*." + quoteIfNeeded(t.Name)
	}
	return quoteIfNeeded(t.Schema) + "." + quoteIfNeeded(t.Name)
}

// Includes reports whether the name stands for a table.
func (t Table) Includes(one Table) bool {
	return t.Name == one.Name && (t.Schema == one.Schema || t.Schema == "")
}

const maxNameBytes = 63 // PostgreSQL's NAMEDATALEN - 1

// parseIdentifiers splits an SQL name at its dots, and returns nil if it is malformed. A part in double quotes is taken
// literally, with "" for one quote. Any other part is folded to lower case, and its ASCII characters must be among
// plainRunes.
func parseIdentifiers(s string) (parts []string) {
	for {
		var part string
		if rest, quoted := strings.CutPrefix(s, `"`); quoted {
			for {
				before, after, ok := strings.Cut(rest, `"`)
				if !ok {
					return nil
				}
				part += before
				if rest, ok = strings.CutPrefix(after, `"`); !ok { // the quote is not doubled, so it ends the part
					s = after
					break
				}
				part += `"`
			}
		} else {
			end := strings.IndexAny(s, `."`)
			if end < 0 {
				end = len(s)
			}
			part = strings.Map(fold, s[:end])
			s = s[end:]
			if strings.ContainsFunc(part, func(r rune) bool { return r < 0x80 && !strings.ContainsRune(plainRunes, r) }) {
				return nil
			}
		}
		if part == "" || strings.ContainsRune(part, 0) {
			return nil
		}
		parts = append(parts, part)
		if s == "" {
			return parts
		}
		var dot bool
		s, dot = strings.CutPrefix(s, ".")
		if !dot {
			return nil
		}
	}
}

// plainRunes are the ASCII characters that a name without quotes may have after folding.
const plainRunes = "abcdefghijklmnopqrstuvwxyz0123456789_$"

// fold folds a letter as PostgreSQL does in UTF-8: only those of ASCII.
func fold(r rune) rune {
	if r >= 'A' && r <= 'Z' {
		return r + ('a' - 'A')
	}
	return r
}

func quoteIfNeeded(s string) string {
	if s != "" && s[0] > '9' && strings.Trim(s, plainRunes) == "" { // neither a digit nor $ can be the first
		return s
	}
	return pgx.Identifier{s}.Sanitize()
}
