package retention

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/outbox"
)

// AheadDays is the number of days after today for which KeepAhead makes partitions.
const AheadDays = 14

// KeepAhead makes the missing partitions of today and the days after it, and returns their names. It changes nothing if the
// table is not partitioned by created_at, which it reports, or if somebody else makes the partitions, for example by month.
func KeepAhead(ctx context.Context, conn *pgx.Conn, table outbox.Table, today time.Time) (made []string, partitioned bool, err error) {
	all, err := ranges(ctx, conn, table)
	if errors.Is(err, errNotByDay) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	if len(all) > 0 {
		newest := slices.MaxFunc(all, func(a, b partitionRange) int { return a.To.Compare(b.To) })
		if newest.Name != table.Partition(newest.From).Name {
			return nil, true, nil
		}
	}
	if err := pgtext.Apply(ctx, conn.PgConn(), pgtext.SetTimeout("lock_timeout", lockTimeout)); err != nil {
		return nil, true, wrap("prepare the session", err)
	}
	for day := range AheadDays + 1 {
		at := today.UTC().AddDate(0, 0, day) // a local day can have 23 or 25 hours
		name := table.Partition(at)
		var there bool
		if err := conn.QueryRow(ctx, `SELECT to_regclass($1) IS NOT NULL`, name.SQL()).Scan(&there); err != nil {
			return made, true, wrap("look for partition "+name.String(), err)
		}
		if there {
			continue
		}
		if err := makePartition(ctx, conn, table, at); err != nil {
			return made, true, wrap("make partition "+name.String(), err)
		}
		made = append(made, name.String())
	}
	return made, true, nil
}

func makePartition(ctx context.Context, conn *pgx.Conn, table outbox.Table, day time.Time) error {
	statements, err := outbox.PartitionDDL(table, day)
	if err != nil {
		return err
	}
	err = pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { // create and attach, or nothing
		for _, s := range statements {
			if _, err := tx.Exec(ctx, s); err != nil {
				return err
			}
		}
		return nil
	})
	if refused, ok := errors.AsType[*pgconn.PgError](err); ok && (refused.Code == "42P07" || refused.Code == "42P17") {
		return nil // somebody has just made it, or another partition holds the day
	}
	return err
}

var errNotByDay = errors.New("the table is not partitioned by ranges of created_at")

// Ahead returns the end of the time, from today on, for which an outbox that is partitioned by ranges of created_at has
// partitions without a gap.
func Ahead(ctx context.Context, conn *pgx.Conn, table outbox.Table, today time.Time) (until time.Time, err error) {
	all, err := ranges(ctx, conn, table)
	if err != nil {
		return until, err
	}
	until = today
	for _, r := range all {
		if !r.From.After(until) && r.To.After(until) {
			until = r.To
		}
	}
	return until, nil
}

// partitionRange is a partition and its range of created_at. A missing bound, for example of a default partition, is a century
// away.
type partitionRange struct {
	Name     string
	From, To time.Time
}

// ranges returns the table's partitions, the oldest first. PostgreSQL prints their bounds like this: FOR VALUES FROM
// ('2026-01-02 00:00:00+00') TO ('2026-01-03 00:00:00+00').
func ranges(ctx context.Context, conn *pgx.Conn, table outbox.Table) ([]partitionRange, error) {
	var zoned bool
	err := conn.QueryRow(ctx, `SELECT a.atttypid = 'timestamptz'::regtype FROM pg_partitioned_table pt
		JOIN pg_attribute a ON a.attrelid = pt.partrelid AND a.attnum = pt.partattrs[0]
		WHERE pt.partrelid = to_regclass($1) AND pt.partstrat = 'r' AND pt.partnatts = 1 AND a.attname = 'created_at'
			AND a.atttypid = ANY ('{timestamptz, timestamp, date}'::regtype[])`, table.SQL()).Scan(&zoned)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, errNotByDay
	}
	if err != nil {
		return nil, wrap("look at the partitions", err)
	}
	cast := "::timestamp AT TIME ZONE 'UTC'"
	if zoned {
		cast = "::timestamptz"
	}
	rows, _ := conn.Query(ctx, `SELECT c.relname::text,
		coalesce(substring(bound FROM 'FROM \(''([^'']+)''\)')`+cast+`, now() - interval '100 years') AS since,
		coalesce(substring(bound FROM 'TO \(''([^'']+)''\)')`+cast+`, now() + interval '100 years')
		FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid, pg_get_expr(c.relpartbound, c.oid) AS bound
		WHERE i.inhparent = $1::regclass AND NOT i.inhdetachpending ORDER BY since`, table.SQL())
	all, err := pgx.CollectRows(rows, pgx.RowToStructByPos[partitionRange])
	return all, wrap("look at the partitions", err)
}
