package fit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// ErrForeignCode means that the constraint was not evaluated, because that would run another role's code with relay's
// privileges.
var ErrForeignCode = errors.New("it calls code of another role that relay would not create")

// constraintSQL returns the constraint's condition, and whether it is safe to evaluate: each of its functions is
// immutable, and either has relay's source or belongs to a role that has this role's privileges anyway. A domain can
// call anything.
const constraintSQL = `SELECT pg_get_expr(k.conbin, k.conrelid), k.conbin::text !~ 'COERCETODOMAIN' AND NOT EXISTS (
		SELECT FROM regexp_matches(k.conbin::text, 'funcid ([0-9]+)', 'g') AS called JOIN pg_proc p ON p.oid = called[1]::oid
		WHERE p.provolatile <> 'i' OR NOT pg_has_role(p.proowner, current_user, 'MEMBER') AND (p.proconfig IS NOT NULL
			OR regexp_replace(p.prosrc, '[[:space:]]+', ' ', 'g') <> regexp_replace($3::text, '[[:space:]]+', ' ', 'g')))
	FROM pg_constraint k WHERE k.conrelid = $1::oid AND k.conname = $2::name AND k.contype = 'c'`

// probe is a row with a suspect value in one column.
type probe struct {
	column, value string
	null          bool // the column has NULL in place of the value
}

func (p probe) String() string {
	if p.null {
		return p.column + " = NULL"
	}
	return fmt.Sprintf("%s = %q", p.column, p.value)
}

// Probe evaluates the table's constraint on made-up rows, without writing any. It describes the first poison row that
// the constraint accepts, or returns "".
func Probe(ctx context.Context, conn *pgx.Conn, t *slot.Table, o outbox.CheckOptions) (accepted string, err error) {
	all := probes(t, o.Layout)
	if all == nil {
		return "", nil
	}
	err = brief(ctx, conn, func(tx pgx.Tx) error {
		condition, err := readCondition(ctx, tx, t, o)
		if err != nil {
			return err
		}
		// The query tells whether relay's rules reject probe $1 while the table's constraint accepts it.
		query := fmt.Sprintf("SELECT CASE WHEN NOT (%s) THEN (%s) IS NOT FALSE END FROM (SELECT * FROM %s OFFSET $1 LIMIT 1) AS probe",
			outbox.CheckSQL(t.Types(), o), condition, probeRows(t, o.Layout, all))
		i, found, err := firstAccepted(ctx, tx, query, len(all))
		if found {
			accepted = all[i].String()
		}
		return err
	})
	return accepted, err
}

// readCondition returns the condition of the table's constraint, or ErrForeignCode if it is not safe to evaluate.
func readCondition(ctx context.Context, tx pgx.Tx, t *slot.Table, o outbox.CheckOptions) (condition string, err error) {
	var safe bool
	source := outbox.NewCheckFunction(t.Name, t.Types(), o).Source
	if err := tx.QueryRow(ctx, constraintSQL, pgx.QueryExecModeExec, t.OID, outbox.CheckName, source).Scan(&condition, &safe); err != nil {
		return "", err
	}
	if !safe {
		return "", ErrForeignCode
	}
	return condition, nil
}

// firstAccepted runs a query with each index below n as its $1, and returns the lowest for which the result is true.
//
// A constraint's function rejects by raising an error, which a DO block catches before it reaches the server's log.
// Such a block returns nothing, so it leaves the index in a setting, and counts down so that the lowest one stays.
func firstAccepted(ctx context.Context, tx pgx.Tx, query string, n int) (index int, found bool, err error) {
	block := fmt.Sprintf(`DECLARE accepted boolean; BEGIN
			PERFORM set_config('relay.probe', '-1', true);
			FOR i IN REVERSE %d..0 LOOP BEGIN
				EXECUTE %s INTO accepted USING i;
				IF accepted THEN PERFORM set_config('relay.probe', i::text, true); END IF;
			EXCEPTION WHEN check_violation THEN NULL; END; END LOOP; END`, n-1, quote.SQL(query))
	if _, err := tx.Exec(ctx, "DO "+quote.SQL(block)); err != nil {
		return 0, false, err
	}
	if err := tx.QueryRow(ctx, "SELECT current_setting('relay.probe')::int", pgx.QueryExecModeExec).Scan(&index); err != nil {
		return 0, false, err
	}
	return index, index >= 0, nil
}

// probes returns the test values for the table's constraint: some for each text or header column that the layout reads,
// and NULL for each required column that admits it. A value breaks one of relay's rules, or none in some columns: Probe
// lets the rules decide which are poison.
func probes(t *slot.Table, l outbox.Layout) (all []probe) {
	texts := []string{"", "a b", " a", "a\t", "a\v", "a\f", "a\rb", "a\nb", "a..b", "a.", "*", "a.>", "a.b"}
	headers := []string{
		`1`, `{"Nats-Msg-Id": "a"}`, `{"relay-position": "a"}`, `{"a b": "a"}`, `{"@type": "a"}`,
		`{"a": " a"}`, `{"a": "a\t"}`, `{"a": "a\u000b"}`, `{"a": "a\f"}`, `{"a": "a\rb"}`, `{"a": ["a\nb"]}`,
	}
	for _, name := range slices.Concat(l.Required(), l.Optional()) {
		var values []string
		switch c := t.Column(name); {
		case c == nil || name == l.Column(outbox.ColumnPayload):
		case name == l.Column(outbox.ColumnHeaders) && c.Is("jsonb", "json"):
			values = headers
		case c.HoldsText():
			values = texts
		}
		for _, value := range values {
			all = append(all, probe{column: name, value: value})
		}
	}
	for _, name := range l.Required() {
		// The constraint leaves a NULL in these two to NOT NULL, whose absence is a finding of its own.
		if name == l.Column(outbox.ColumnID) || name == l.Column(outbox.ColumnTopic) {
			continue
		}
		if c := t.Column(name); c != nil && !c.NotNull {
			all = append(all, probe{column: name, null: true})
		}
	}
	return all
}

// probeRows returns a VALUES list with t's columns, and a row for each probe: the probe's value in its column, and
// harmless values in the others.
func probeRows(t *slot.Table, l outbox.Layout, all []probe) string {
	var names, rows []string
	for _, c := range t.Columns {
		names = append(names, identifier(c.Name))
	}
	for _, p := range all {
		var values []string
		for _, c := range t.Columns {
			values = append(values, p.valueIn(c, l)+"::"+probeType(c))
		}
		rows = append(rows, "("+strings.Join(values, ", ")+")")
	}
	return "(VALUES " + strings.Join(rows, ", ") + ") AS probes (" + strings.Join(names, ", ") + ")"
}

// valueIn returns what the probe's row has in a column, as an SQL literal.
func (p probe) valueIn(c slot.Column, l outbox.Layout) string {
	switch {
	case c.Name == p.column && p.null:
		return "NULL"
	case c.Name == p.column:
		return quote.SQL(p.value)
	case c.Name == l.Column(outbox.ColumnHeaders):
		return "'{}'"
	}
	return "'1'"
}

// probeType returns the type of a column in the probes: text, as which the rules read it, unless it is json, jsonb or
// bytea.
func probeType(c slot.Column) string {
	for _, own := range []string{"bytea", "json", "jsonb"} {
		if c.Is(own) {
			return own
		}
	}
	return "text"
}
