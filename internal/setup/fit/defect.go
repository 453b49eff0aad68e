package fit

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// NeedsConstraint reports whether the table is one for the check constraint: it has all the columns that the layout
// requires, and is no partition, which gets the constraint of its parent.
func NeedsConstraint(t *slot.Table, l outbox.Layout) bool {
	if !t.HoldsRows() || t.IsPartition { // t is nil for a missing table
		return false
	}
	return !slices.ContainsFunc(l.Required(), func(name string) bool { return t.Column(name) == nil })
}

// OutdatedSQL is true of a row k of pg_constraint that has the rules of an earlier release for headers.
const OutdatedSQL = `pg_get_constraintdef(k.oid) ~ 'json_typeof|jsonb_path_exists' AND pg_get_constraintdef(k.oid) !~ '''null'''`

const definitionSQL = `SELECT coalesce(max(pg_get_constraintdef(k.oid)), ''), coalesce(bool_or(` + OutdatedSQL + `), false)
	FROM pg_constraint k WHERE conrelid = $1::oid AND conname = $2::name AND contype = 'c'`

// Defects finds the defects of constraints under one set of options. It remembers each result by the table's columns
// and constraint, because a probe takes tens of milliseconds, and the many tables of tenants are copies of one. It must
// not be shared.
type Defects struct {
	options outbox.CheckOptions
	known   map[string]string
}

// NewDefects returns a finder for a relay with these options.
func NewDefects(o outbox.CheckOptions) Defects { return Defects{o, map[string]string{}} }

// Find returns the rest of a sentence about a table that takes poison events, because its constraint is missing,
// outdated or accepts them. It returns "" for a sound constraint, and reads no row of the table.
func (d Defects) Find(ctx context.Context, conn *pgx.Conn, t *slot.Table) (defect string, err error) {
	var definition string
	var outdated bool
	err = conn.QueryRow(ctx, definitionSQL, pgx.QueryExecModeExec, t.OID, outbox.CheckName).Scan(&definition, &outdated)
	if err != nil {
		return "", err
	}
	if definition == "" {
		return "takes rows that can never be stored, and by default one of them halts the relay for all", nil
	}
	if outdated {
		return "has the " + outbox.CheckName + " of an earlier release, which refuses JSON null and numbers in headers and may accept " +
			"names like @type: update it once all relays are upgraded", nil
	}
	shape := fmt.Sprint(t.Columns, definition)
	if defect, known := d.known[shape]; known {
		return defect, nil
	}
	accepted, err := Probe(ctx, conn, t, d.options)
	if err != nil {
		return "", err
	}
	if accepted != "" {
		defect = "has a " + outbox.CheckName + " that accepts " + accepted +
			", which by default halts the relay: it was altered, or is for another set-up"
	}
	d.known[shape] = defect
	return defect, nil
}
