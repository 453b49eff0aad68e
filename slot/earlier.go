package slot

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// countEarlier counts the rows that the slot does not deliver, in the slot's snapshot. If that fails, the slot is still
// good.
func (c *creation) countEarlier(ctx context.Context, snapshot string, created *Created) {
	n, resend, err := c.countIn(ctx, snapshot)
	if err != nil {
		created.EarlierUnknown = err
		return
	}
	created.EarlierRows = &n
	created.ResendSQL = resend
}

// countIn counts the rows of all served tables in an exported snapshot, after it has let OnFirstServed read the new
// tables there. If there are rows, resend is the statement that inserts them again for the slot to deliver.
func (c *creation) countIn(ctx context.Context, snapshot string) (n int64, resend string, err error) {
	options := pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly}
	err = pgx.BeginTxFunc(ctx, c.conn, options, func(tx pgx.Tx) error {
		// A row security policy would silently leave rows out of the count. With row_security off, the count fails
		// instead.
		if _, err := tx.Exec(ctx, "SET LOCAL row_security = off; SET TRANSACTION SNAPSHOT "+quote.SQL(snapshot)); err != nil {
			return err
		}
		served, _ := c.state.names(c.cfg)
		// countRows uses c.conn, and so runs in tx.
		if n, err = c.countRows(ctx, served); err == nil && n > 0 {
			resend, err = c.resendSQL(ctx, tx)
		}
		return err
	})
	return n, resend, err
}

// unserved returns those of the tables that no relay has served.
func (s State) unserved(tables []outbox.Table) []outbox.Table {
	served := s.Publication.record().Tables
	return slices.DeleteFunc(slices.Clone(tables), func(t outbox.Table) bool { return !served[t.String()].IsZero() })
}

// countRows returns the number of rows in the tables. Before it counts, it passes the tables that no relay has served
// to OnFirstServed. Call it in a transaction on c.conn.
//
// The count comes last, because its locks last until the transaction ends. OnFirstServed first inspects the tables on
// another connection, which would wait behind a migration that waits for those locks.
func (c *creation) countRows(ctx context.Context, tables []outbox.Table) (all int64, err error) {
	if c.opts.OnFirstServed != nil && len(c.unserved) > 0 {
		if err := c.opts.OnFirstServed(ctx, c.conn, c.unserved); err != nil {
			return 0, err
		}
	}
	for _, table := range tables {
		n, err := c.countTable(ctx, table)
		if err != nil {
			return all, fmt.Errorf("count earlier rows: %w", err)
		}
		all += n
	}
	return all, nil
}

// countStep is the number of rows that one statement counts.
const countStep = 100_000

// countTable counts a table's rows by moving a cursor in steps, until a step falls short. The timeout applies to each
// step, so that a lock or a silent server ends the count, and the table's size does not.
func (c *creation) countTable(ctx context.Context, table outbox.Table) (rows int64, err error) {
	step := func(statement string) (int64, error) {
		ctx, cancel := context.WithTimeout(ctx, c.opts.Timeout)
		defer cancel()
		tag, err := c.conn.Exec(ctx, statement)
		return tag.RowsAffected(), err
	}
	if _, err := step("DECLARE earlier NO SCROLL CURSOR FOR SELECT FROM " + table.SQL()); err != nil {
		return 0, err
	}
	for {
		moved, err := step(fmt.Sprintf("MOVE %d IN earlier", countStep))
		rows += moved
		if err != nil {
			return rows, err
		}
		if moved != countStep {
			break
		}
		if c.opts.OnCount != nil {
			c.opts.OnCount(table, rows)
		}
	}
	_, err = step("CLOSE earlier")
	return rows, err
}
