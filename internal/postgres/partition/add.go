package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// AheadDays is the number of days after today for which Add creates partitions.
const AheadDays = 14

// Scheduled is the comment of a partition that a repeated relay outbox create has added. Nothing else in the system
// catalog tells a table that a cron job maintains from one that nobody does.
const Scheduled = "relay: added by relay outbox create"

// lockTimeout bounds the wait of a statement for a lock. Others wait behind the statement.
const lockTimeout = 2 * time.Second

// EndIfAbandoned belongs in each transaction that locks an outbox or a partition. If relay's host goes silent in the
// middle, the server would otherwise keep those locks until TCP gives up, and inserts could wait for hours.
const EndIfAbandoned = "SET LOCAL idle_in_transaction_session_timeout = '3s'"

// Add creates the missing partitions of today and of the AheadDays after it, and returns their names, also with an
// error. They get the comment unless it is empty. It does nothing if another tool adds the table's partitions
// ([Table.Foreign]). t does not change.
func (t *Table) Add(ctx context.Context, conn *pgx.Conn, now time.Time, comment string) (added []string, err error) {
	if !t.own() {
		return nil, nil
	}
	if err := pgtext.Apply(ctx, conn.PgConn(), pgtext.SetTimeout("lock_timeout", lockTimeout)); err != nil {
		return nil, fmt.Errorf("prepare the session: %w", err)
	}
	for i := range AheadDays + 1 {
		from := now.Truncate(day).Add(time.Duration(i) * day) // days of UTC: a local one can have 23 or 25 hours
		if t.overlaps(from, from.Add(day)) {
			continue
		}
		name := t.Name.Partition(from).String()
		const duplicateTable, invalidObjectDefinition = "42P07", "42P17"
		err := t.create(ctx, conn, from, comment)
		if code := sqlState(err); code == duplicateTable || code == invalidObjectDefinition {
			continue // somebody has just created it, or another partition that overlaps the day
		}
		if err != nil {
			return added, fmt.Errorf("add partition %s: %w", name, err)
		}
		added = append(added, name)
	}
	return added, nil
}

// create adds the partition of one day, in one transaction.
func (t *Table) create(ctx context.Context, conn *pgx.Conn, from time.Time, comment string) error {
	statements, err := outbox.PartitionDDL(t.Name, from)
	if err != nil {
		return err
	}
	name := t.Name.Partition(from).SQL()
	if comment != "" {
		statements = append(statements, "COMMENT ON TABLE "+name+" IS "+quote.SQL(comment))
	}
	return pgx.BeginTxFunc(ctx, conn, pgx.TxOptions{BeginQuery: "BEGIN; " + EndIfAbandoned}, func(tx pgx.Tx) error {
		for _, s := range statements {
			if _, err := tx.Exec(ctx, s); err != nil {
				return err
			}
		}
		// The partition should belong to the table's owner, whose dumps and migrations fail otherwise. But a missing
		// partition fails the application, so the savepoint keeps it if PostgreSQL refuses the change of owner.
		err := pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error {
			_, err := savepoint.Exec(ctx, "ALTER TABLE "+name+" OWNER TO "+t.owner)
			return err
		})
		if sqlState(err) != "" { // PostgreSQL has refused
			return nil
		}
		return err
	})
}

// Denied reports whether PostgreSQL has refused a statement for lack of a privilege.
func Denied(err error) bool { return sqlState(err) == "42501" }

// sqlState returns "" for an error that is not PostgreSQL's.
func sqlState(err error) string {
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refused.Code
	}
	return ""
}
