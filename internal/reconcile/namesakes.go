package reconcile

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// readNamesakes adds the rows outside the filter that may have a selected row's id. join drops those that do not.
func (c *Comparison) readNamesakes(ctx context.Context) error {
	if !c.Namesakes || c.unique {
		return nil
	}
	return c.readTables(ctx, func(t Table) string { return "(" + c.filter(t) + ") IS NOT TRUE" }, func(r Row) {
		if c.selected.mayHave(r.Key) {
			r.Namesake = true
			c.rows.Add(r)
		}
	})
}

// uniqueIDs reports whether one unique index covers the ids of all rows.
func (c *Comparison) uniqueIDs(ctx context.Context) (unique bool, err error) {
	t := c.Tables[0]
	if len(c.Tables) > 1 || len(t.Heaps) > 1 {
		return false, nil
	}
	err = c.conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
		WHERE indrelid = $1::oid AND attname = $2::name AND indisunique AND indisvalid AND indnkeyatts = 1 AND indpred IS NULL)`,
		pgx.QueryExecModeExec, t.Catalog.OID, t.Layout.Column(outbox.ColumnID)).Scan(&unique)
	if err != nil {
		return false, fmt.Errorf("inspect the indexes of %s: %w", t.From, err)
	}
	return unique, nil
}
