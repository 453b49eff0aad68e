package fit

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/text/sqlfix"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
)

// Recommend returns the fix that adds the table's constraint, and a remark for the finding. alter has the statements
// that add it as NOT VALID.
//
// A constraint that present rows violate would fail the application's next INSERT or UPDATE. So the constant defaults
// and all rows are tested first. If the rows cannot be tested now, the printed statement does that.
func Recommend(
	ctx context.Context, conn *pgx.Conn, t *slot.Table, o outbox.CheckOptions, alter ...string,
) (fix, remark string) {
	// violators ends a query for the rows that the constraint would reject, on one line.
	violators := " FROM " + t.Name.SQL() + " WHERE NOT (" + strings.ReplaceAll(outbox.CheckSQL(t.Types(), o), "\n    ", " ") + ")"
	bad, err := findBadDefault(ctx, conn, t, o.Layout)
	if bad != nil {
		return bad.fix(), "; the default of column " + bad.column + " is such a value"
	}
	if err != nil {
		return testingFirst(violators, alter)
	}
	violator, hasRows, err := findViolator(ctx, conn, t, o.Layout, violators)
	switch {
	case err != nil:
		return testingFirst(violators, alter)
	case violator != nil:
		return "correct or delete such rows, then run relay doctor again", fmt.Sprintf("; the row with id %q would violate the constraint", *violator)
	case !hasRows:
		return sqlfix.Locking(alter...), "; the table is empty, so the constraint is untested on the application's rows"
	}
	return sqlfix.Locking(alter...), ""
}

// findBadDefault returns the first constant default that makes an event unstorable, or nil. It also returns an error,
// whatever it has found, if the role cannot see all rows.
func findBadDefault(ctx context.Context, conn *pgx.Conn, t *slot.Table, l outbox.Layout) (bad *badDefault, err error) {
	err = brief(ctx, conn, func(tx pgx.Tx) error {
		d, err := readDefaults(ctx, tx, t)
		if err != nil {
			return err
		}
		if bad, err = d.try(ctx, tx, t, l); err != nil {
			return err
		}
		return unreadable(t)
	})
	return bad, err
}

// findViolator returns the id of one row that the constraint would reject, or nil, and whether the table has any rows.
// violators is the end of a query for the rejected rows, from its FROM on.
func findViolator(
	ctx context.Context, conn *pgx.Conn, t *slot.Table, l outbox.Layout, violators string,
) (id *string, hasRows bool, err error) {
	err = brief(ctx, conn, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, pgtext.ResetLocal()); err != nil { // a constraint runs with the writer's settings
			return err
		}
		return tx.QueryRow(ctx, "SELECT (SELECT left(concat("+identifier(l.Column(outbox.ColumnID))+"), 80)"+violators+" LIMIT 1), "+
			"EXISTS (SELECT FROM "+t.Name.SQL()+")", pgx.QueryExecModeExec).Scan(&id, &hasRows)
	})
	return id, hasRows, err
}

// testingFirst returns the result of Recommend for rows that it could not test: a statement that looks for violators
// before it runs alter.
func testingFirst(violators string, alter []string) (fix, remark string) {
	test := "SET LOCAL row_security = off; IF EXISTS (SELECT" + violators + ") THEN " +
		"RAISE 'present rows would violate " + outbox.CheckName + "'; END IF;"
	fix = sqlfix.Locking(append([]string{test}, alter...)...)
	return sqlfix.Noted(fix, "scans the table first, while inserts go on"), "; the statement tests all rows first"
}
