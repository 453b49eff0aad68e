package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/evidence/rowset"
	daily "github.com/relay/relay/internal/postgres/partition"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// partition is a partition by created_at, or a leftover: one that an earlier pass began to detach.
type partition struct {
	parent, table outbox.Table
	bound         string // FOR VALUES ...; empty once it is detached
	from, until   int64  // its range in Unix microseconds, if it has a bound
	young         bool   // its range reaches past pruner.before, so it cannot be dropped yet
	halfDetached  bool   // a concurrent detach has begun, and not ended
	besideDefault bool   // a default partition forbids detaching it concurrently
	settled       digest // of the rows that may go
	tried         bool   // this pass has tried to drop it
}

// digest stands for a set of row versions. An insert or an update changes it.
type digest struct{ rows, xmins int64 }

func digestOf(r rowset.Row) digest { return digest{1, int64(r.Xmin)} }

func (d digest) plus(other digest) digest { return digest{d.rows + other.rows, d.xmins + other.xmins} }

// detaching begins the comment of a partition while relay removes it. The rest names parent and partition, so a table
// that somebody has renamed or copied is not relay's. An earlier release wrote only this part: on a detached table that
// counts only with a name that relay gives.
const detaching = rowset.Detaching

// detachedEarlier reports whether an earlier pass has wholly detached the partition. PostgreSQL has then forgotten its
// range.
func (q *partition) detachedEarlier() bool { return q.bound == "" }

func (q *partition) comment() string {
	return detaching + ": " + q.parent.String() + " " + q.table.Name
}

// partitionsSQL finds the leaves directly under an outbox that is partitioned by ranges of created_at alone, and the
// leftovers. A bound without a time zone is read as UTC.
const partitionsSQL = `
	WITH marked AS (SELECT c.oid FROM pg_description d JOIN pg_class c ON c.oid = d.objoid AND d.classoid = 'pg_class'::regclass
		JOIN pg_class parent ON parent.oid = $1::oid
		WHERE d.objsubid = 0 AND (d.description = $3::text || ': ' || $4::text || ' ' || c.relname OR d.description = $3::text
			AND (c.relispartition OR c.relnamespace = parent.relnamespace AND regexp_replace(c.relname, '_p[0-9]{8}$', '') = parent.relname)))
	SELECT c.oid, n.nspname::text, c.relname::text, coalesce(bound, ''), coalesce(until > $5, false),
		coalesce(i.inhdetachpending, false), pt.partdefid <> 0, since, until
	FROM pg_partitioned_table pt JOIN pg_attribute a ON a.attrelid = pt.partrelid AND a.attnum = pt.partattrs[0],
		pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace LEFT JOIN pg_inherits i ON i.inhrelid = c.oid,
		pg_get_expr(CASE WHEN i.inhparent = $1::oid THEN c.relpartbound END, c.oid) AS bound,
		substring(bound FROM 'FROM [(]''([^'']+)''[)]') AS lower, substring(bound FROM 'TO [(]''([^'']+)''[)]') AS upper,
		LATERAL (SELECT CASE a.atttypid WHEN 'timestamptz'::regtype THEN lower::timestamptz
				WHEN 'timestamp'::regtype THEN lower::timestamp AT TIME ZONE 'UTC' END,
			CASE a.atttypid WHEN 'timestamptz'::regtype THEN upper::timestamptz
				WHEN 'timestamp'::regtype THEN upper::timestamp AT TIME ZONE 'UTC' END) AS u (since, until)
	WHERE pt.partrelid = $1::oid AND pt.partstrat = 'r' AND pt.partnatts = 1 AND a.attname = $2 AND c.relkind = 'r'
		AND (i.inhparent = $1::oid AND NOT i.inhdetachpending AND until IS NOT NULL
			OR c.oid IN (SELECT oid FROM marked) AND (i.inhparent IS NULL OR i.inhparent = $1::oid AND i.inhdetachpending))`

// findPartitions adds to p.partitions those partitions of a table that can be dropped as a whole, now or later. That
// needs a table which is partitioned by created_at. A partition that an earlier pass has half or wholly detached also
// goes into p.leftovers, as a relation of its own, because a query of the outbox no longer returns its rows.
func (p *pruner) findPartitions(ctx context.Context, t rowset.Table) error {
	if t.Catalog.Kind != "p" || t.Layout.Column(outbox.ColumnCreatedAt) != outbox.ColumnCreatedAt {
		return nil
	}
	rows, _ := p.conn.Query(ctx, partitionsSQL, // ForEachRow reports the error
		t.Catalog.OID, outbox.ColumnCreatedAt, detaching, t.Table.String(), p.before)
	oid := uint32(0)
	q := partition{parent: t.Table}
	var from, until pgtype.Timestamptz
	columns := []any{
		&oid, &q.table.Schema, &q.table.Name, &q.bound, &q.young, &q.halfDetached, &q.besideDefault, &from, &until,
	}
	_, err := pgx.ForEachRow(rows, columns, func() error {
		q.from = microsecondsOr(from, rowset.Earliest)
		q.until = microsecondsOr(until, rowset.Latest)
		p.partitions[oid] = new(q)
		t.From = q.table
		if q.halfDetached || q.detachedEarlier() {
			p.leftovers = append(p.leftovers, t)
		}
		return nil
	})
	return wrap("list the partitions", err)
}

// microsecondsOr returns a bound in Unix microseconds, or else open.
func microsecondsOr(bound pgtype.Timestamptz, open int64) int64 {
	if !bound.Valid || bound.InfinityModifier != pgtype.Finite {
		return open
	}
	return bound.Time.UnixMicro()
}

// errNeeded means that a partition has a row that must stay.
var errNeeded = errors.New("the partition is still needed")

// dropPartitions tries to drop each old partition, once in a pass, if compared reports that all its rows have been
// compared. It begins with the one that is half detached, since PostgreSQL allows only one at a time.
func (p *pruner) dropPartitions(ctx context.Context, compared func(*partition) bool) {
	byBound := func(a, b *partition) int { return cmp.Compare(a.bound, b.bound) }
	all := slices.SortedFunc(maps.Values(p.partitions), byBound)
	dropIfDue := func(q *partition) {
		if !q.young && !q.tried && compared(q) {
			p.dropOrKeep(ctx, q)
		}
	}
	for _, q := range all {
		if q.halfDetached {
			dropIfDue(q)
		}
	}
	for _, q := range all {
		if !q.halfDetached {
			dropIfDue(q)
		}
	}
}

// dropOrKeep drops a partition, or keeps it in the outbox if one of its rows must stay. It adds the outcome to the
// pass.
func (p *pruner) dropOrKeep(ctx context.Context, q *partition) {
	q.tried = true
	switch err := p.drop(ctx, q); {
	case err == nil:
		p.result.Partitions = append(p.result.Partitions, q.table.String())
	case errors.Is(err, errNeeded):
		p.result.Busy = append(p.result.Busy, q.table.String())
		if err := p.restore(ctx, q); err != nil {
			p.fail(q.parent, wrap("attach "+q.table.String()+" again", err))
		}
	default:
		p.fail(q.parent, wrap("drop "+q.table.String(), err))
	}
}

// unchanged returns errNeeded unless the partition holds exactly the rows that the comparisons have let go. It goes by
// the number of rows and the sum of their xmins, which an insert or an update changes.
func (p *pruner) unchanged(ctx context.Context, q *partition) error {
	var now digest
	var hidden bool
	err := p.conn.QueryRow(ctx, `SELECT count(*), coalesce(sum(xmin::text::bigint), 0)::bigint, row_security_active($1::text)
		FROM ONLY `+q.table.SQL(), q.table.SQL()).Scan(&now.rows, &now.xmins, &hidden)
	p.Progress()
	if err != nil {
		return err
	}
	if now != q.settled || hidden { // row level security may hide rows that were never compared
		return errNeeded
	}
	return nil
}

// drop detaches and drops a partition, or returns errNeeded if one of its rows must stay. It checks the rows before it
// changes anything, which is all that a dry run does, and once more under a lock.
//
// PostgreSQL cannot detach concurrently beside a default partition. There the DROP itself detaches, and so locks the
// whole outbox. It then waits only briefly for its locks, since writers queue behind it.
func (p *pruner) drop(ctx context.Context, q *partition) error {
	if err := p.unchanged(ctx, q); err != nil {
		return err
	}
	if p.DryRun {
		return nil
	}
	patience := 100 * time.Millisecond
	if !q.besideDefault || q.halfDetached {
		if err := p.detach(ctx, q); err != nil {
			return err
		}
		patience = lockTimeout
	}
	begin := fmt.Sprintf("BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = %d; %s",
		patience.Milliseconds(), daily.EndIfAbandoned)
	return p.retryLocked(ctx, func() error {
		return pgx.BeginTxFunc(ctx, p.conn, pgx.TxOptions{BeginQuery: begin}, func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "LOCK TABLE ONLY "+q.table.SQL()+" IN SHARE MODE"); err != nil {
				return err
			}
			if err := p.unchanged(ctx, q); err != nil { // on the same connection, and so within tx
				return err
			}
			_, err := tx.Exec(ctx, "DROP TABLE "+q.table.SQL())
			return err
		})
	})
}

// membership reports whether a partition is still in the outbox, and whether it is half detached.
func (p *pruner) membership(ctx context.Context, q *partition) (member, halfDetached bool, err error) {
	err = p.conn.QueryRow(ctx, `SELECT count(*) > 0, coalesce(bool_or(inhdetachpending), false) FROM pg_inherits
		WHERE inhrelid = $1::text::regclass`, q.table.SQL()).Scan(&member, &halfDetached)
	return member, halfDetached, err
}

// detach takes a partition out of the outbox, for which PostgreSQL waits for all transactions that have used the
// outbox. It first writes the comment by which a later pass finds the partition, should this one die. If the partition
// stays attached, detach removes the comment again.
func (p *pruner) detach(ctx context.Context, q *partition) error {
	if q.detachedEarlier() {
		return nil
	}
	if _, err := p.conn.Exec(ctx, "COMMENT ON TABLE "+q.table.SQL()+" IS "+quote.SQL(q.comment())); err != nil {
		return err
	}
	failed := p.retryLocked(ctx, func() error { return p.tryDetach(ctx, q) })
	if failed == nil {
		return nil
	}
	return errors.Join(failed, p.uncomment(ctx, q))
}

// tryDetach begins to detach a partition, or finishes that if an earlier attempt has left it half detached.
func (p *pruner) tryDetach(ctx context.Context, q *partition) error {
	_, halfDetached, err := p.membership(ctx, q)
	if err != nil {
		return err
	}
	how := " CONCURRENTLY"
	if halfDetached {
		how = " FINALIZE"
	}
	statement := "ALTER TABLE " + q.parent.SQL() + " DETACH PARTITION " + q.table.SQL() + how
	return pgtext.ExecOutsideTransaction(ctx, p.conn.PgConn(), statement, lockTimeout)
}

// uncomment removes the comment after a failed detach. A half detached partition keeps it, for the next pass.
func (p *pruner) uncomment(ctx context.Context, q *partition) error {
	_, halfDetached, err := p.membership(ctx, q)
	if err != nil || halfDetached {
		return err
	}
	_, err = p.conn.Exec(ctx, "COMMENT ON TABLE "+q.table.SQL()+" IS NULL")
	return err
}

// restore puts a partition that is still needed back into the outbox, where verify and repair see its rows.
func (p *pruner) restore(ctx context.Context, q *partition) error {
	member, halfDetached, err := p.membership(ctx, q)
	if err != nil {
		return err
	}
	attached := member && !halfDetached
	boundLost := q.detachedEarlier()
	if p.DryRun || attached || boundLost {
		return nil
	}
	if halfDetached { // PostgreSQL cannot undo half a detach
		if err := p.detach(ctx, q); err != nil {
			return err
		}
	}
	_, err = p.conn.Exec(ctx, "ALTER TABLE "+q.parent.SQL()+" ATTACH PARTITION "+q.table.SQL()+" "+q.bound+
		"; COMMENT ON TABLE "+q.table.SQL()+" IS NULL")
	return err
}

// retryLocked calls do, and repeats it while it times out on a lock that somebody else holds, for Config.Wait at most.
// The pause between two calls lets the statements run that have queued behind do.
func (p *pruner) retryLocked(ctx context.Context, do func() error) error {
	for began := time.Now(); ; {
		err := do()
		refused, ok := errors.AsType[*pgconn.PgError](err)
		lockNotAvailable := ok && refused.Code == "55P03"
		locked := lockNotAvailable || errors.Is(err, pgtext.ErrTimeout)
		if !locked {
			return err
		}
		if waited := time.Since(began); waited > p.Wait {
			return &finding.Error{
				Code: finding.RetentionFailed, Err: err,
				Text: fmt.Sprintf("an old partition stays: retention has waited %s for a lock that another transaction holds",
					waited.Round(time.Second)),
				Fix: "try again when the long transactions on the outbox have ended:\n" +
					"SELECT pid, state, xact_start, query FROM pg_stat_activity WHERE datname = current_database() ORDER BY xact_start LIMIT 3;",
			}
		}
		if err := servers.Pause(ctx, 500*time.Millisecond); err != nil {
			return err
		}
	}
}
