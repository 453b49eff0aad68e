package fit

import (
	"cmp"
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
	var violator *string // the id of one such row
	var hasRows bool
	var bad *badDefault
	err := brief(ctx, conn, func(tx pgx.Tx) error {
		d, err := readDefaults(ctx, tx, t)
		if err == nil {
			bad, err = d.try(ctx, tx, t, o.Layout)
		}
		return cmp.Or(err, unreadable(t))
	})
	if bad != nil {
		return bad.fix(), "; the default of column " + bad.column + " is such a value"
	}
	if err == nil {
		err = brief(ctx, conn, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, pgtext.ResetLocal()); err != nil { // a constraint runs with the writer's settings
				return err
			}
			return tx.QueryRow(ctx, "SELECT (SELECT left(concat("+identifier(o.Layout.Column(outbox.ColumnID))+"), 80)"+violators+" LIMIT 1), "+
				"EXISTS (SELECT FROM "+t.Name.SQL()+")", pgx.QueryExecModeExec).Scan(&violator, &hasRows)
		})
	}
	switch {
	case err != nil:
		test := "SET LOCAL row_security = off; IF EXISTS (SELECT" + violators + ") THEN " +
			"RAISE 'present rows would violate " + outbox.CheckName + "'; END IF;"
		fix = sqlfix.Locking(append([]string{test}, alter...)...)
		return sqlfix.Noted(fix, "scans the table first, while inserts go on"), "; the statement tests all rows first"
	case violator != nil:
		return "correct or delete such rows, then run relay doctor again", fmt.Sprintf("; the row with id %q would violate the constraint", *violator)
	case !hasRows:
		return sqlfix.Locking(alter...), "; the table is empty, so the constraint is untested on the application's rows"
	}
	return sqlfix.Locking(alter...), ""
}
