package slot

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// resendBatch is the number of rows that one execution of Created.ResendSQL moves.
const resendBatch = 10_000

// resendSQL returns a statement that deletes a batch of the rows from before the slot and inserts them again, oldest
// first, so that the slot delivers them. It is empty for several tables. tx has the slot's snapshot, whose transaction
// ids tell the earlier rows by their xmin. A reinserted row has a new xmin, so no later batch finds it again.
func (c *creation) resendSQL(ctx context.Context, tx pgx.Tx) (statement string, err error) {
	var xmax, running string
	err = tx.QueryRow(ctx, `SELECT pg_snapshot_xmax(s)::xid::text, ARRAY(SELECT x::xid FROM pg_snapshot_xip(s) AS x)::text
		FROM pg_current_snapshot() AS s`, pgx.QueryExecModeExec).Scan(&xmax, &running)
	if err != nil {
		return "", fmt.Errorf("read the slot's snapshot: %w", err)
	}
	earlier := Older("xmin", "'"+xmax+"'::xid") + " AND xmin <> ALL ('" + running + "'::xid[])"
	for cfg, state := range c.state.Each(c.cfg) {
		if statement != "" || state.Table == nil { // a second table, or a missing one
			return "", nil // one statement cannot keep the order across tables
		}
		var columns []string
		for _, column := range state.Table.Columns {
			if !column.Generated {
				columns = append(columns, pgx.Identifier{column.Name}.Sanitize())
			}
		}
		created := state.CreatedAt(cfg)
		if created != "" {
			created += ", "
		}
		// DELETE ... RETURNING has no defined order, hence the second ORDER BY.
		statement = fmt.Sprintf(`WITH moved AS (
  DELETE FROM %[1]s WHERE (tableoid, ctid) IN (
    SELECT tableoid, ctid FROM %[1]s
    WHERE %[2]s
    ORDER BY %[3]stableoid, ctid LIMIT %[4]d)
  RETURNING *, tableoid AS relay_tableoid, ctid AS relay_ctid)
INSERT INTO %[1]s (%[5]s) OVERRIDING SYSTEM VALUE
SELECT %[5]s FROM moved ORDER BY %[3]srelay_tableoid, relay_ctid;`,
			cfg.Table.SQL(), earlier, created, resendBatch, strings.Join(columns, ", "))
	}
	return statement, nil
}
