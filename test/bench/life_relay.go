package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/relay/relay/internal/evidence/audit"
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/sandbox"
)

const (
	daysKept = 3 // as in the checklist
	// betweenDays has no row, so that retention's cutoff may fall anywhere in it.
	betweenDays = 5 * time.Second
)

// keptOutbox is relay's outbox in the part life. It has the rows of daysKept shortened days.
type keptOutbox struct {
	*entrant
	partitioned bool
	ends        []time.Time // of all days so far
	roomUntil   time.Time   // the end of the last partition, which a plain table only pretends to have
}

// start delivers the first days, whose rows are backdated by hours.
func (o *keptOutbox) start(e *entrant, ctx context.Context) error {
	o.entrant = e
	e.delivered = e.stored
	err := inOrder(
		func() error { return o.partition(ctx) },
		func() error { return o.shortenDuplicateWindow(ctx) },
		func() error { return o.createSlot(ctx) },
		o.statement(ctx, "ALTER TABLE relay_state.ledger SET (autovacuum_enabled = false, toast.autovacuum_enabled = false)"),
	)
	if err != nil {
		return err
	}
	for hours := daysKept; hours > 0; hours-- {
		if err := o.backfill(ctx, time.Now().Add(-time.Duration(hours)*time.Hour)); err != nil {
			return err
		}
	}
	return inOrder(
		func() error { return o.startRelay(ctx, auditOff) },
		func() error { _, err := o.until(ctx, o.written); return err },
		func() error { return o.sweep(ctx) },
		o.statement(ctx, "VACUUM"),
		func() error { return o.addPartition(ctx, time.Now().Add(betweenDays)) }, // for the writers' warm-up
	)
}

// partition replaces the table with a partitioned one, which gets the partitions of the shortened days.
func (o *keptOutbox) partition(ctx context.Context) error {
	if !o.partitioned {
		return nil
	}
	return inOrder(
		o.statement(ctx, "DROP TABLE outbox"),
		func() error {
			return o.do(ctx, "outbox", "create", "--ordered-ids", "--partition-by=day", "--database-url", o.database)
		},
		o.statement(ctx, `DO $$ BEGIN EXECUTE (SELECT 'DROP TABLE ' || string_agg(relid::text, ', ')
			FROM pg_partition_tree('outbox') WHERE isleaf); END $$`),
	)
}

// shortenDuplicateWindow lets rows and receipts expire after minutes instead of days.
func (o *keptOutbox) shortenDuplicateWindow(ctx context.Context) error {
	config := o.into.CachedInfo().Config
	config.Duplicates = time.Second
	_, err := o.js.UpdateStream(ctx, config)
	return err
}

func partitionUntil(end time.Time) string { return fmt.Sprint("until_", end.UnixMicro()) }

// addPartition makes room for the rows until a time.
func (o *keptOutbox) addPartition(ctx context.Context, until time.Time) error {
	from := o.roomUntil
	o.roomUntil = until
	if !o.partitioned {
		return nil
	}
	_, err := o.conn.Exec(ctx, fmt.Sprintf("CREATE TABLE %s PARTITION OF outbox FOR VALUES FROM (%s) TO (%s) WITH (autovacuum_enabled = false)",
		partitionUntil(until), rowset.Timestamp(from), rowset.Timestamp(until)))
	return err
}

func (o *keptOutbox) addDay(ctx context.Context, end time.Time) error {
	o.ends = append(o.ends, end)
	return o.addPartition(ctx, end)
}

// backfill writes a past day.
func (o *keptOutbox) backfill(ctx context.Context, began time.Time) error {
	if err := o.addDay(ctx, began.Add(time.Minute)); err != nil {
		return err
	}
	o.written += o.cfg.dayEvents()
	_, err := o.conn.Exec(ctx, `INSERT INTO outbox (topic, aggregate_id, payload, created_at)
		SELECT 'order.created', 'order-' || i, $1, $2::timestamptz + i * interval '1 microsecond' FROM generate_series(1, $3::int) i`,
		o.cfg.stampedPayload(), began, o.cfg.dayEvents())
	return err
}

// day adds a day's events, and removes those of the oldest day. Hours lie between the stages of a real event, so each
// stage ends with a checkpoint, after which PostgreSQL logs a changed page in full again.
func (o *keptOutbox) day(ctx context.Context, cost dayCost) error {
	began := time.Now()
	checkpoint := o.statement(ctx, "CHECKPOINT")
	return inOrder(
		func() error { return o.beginDay(ctx) },
		o.counted(ctx, cost, stageFlow,
			func() error { return o.deliverDay(ctx) }, func() error { return o.nextAudit(ctx) }, checkpoint),
		o.counted(ctx, cost, stageRetention, func() error { return o.pruneOldestDay(ctx) }, checkpoint),
		func() error { return o.checkDay(ctx, began) },
		o.counted(ctx, cost, stageSweep, func() error { return o.sweep(ctx) }, checkpoint),
		o.counted(ctx, cost, stageVacuum, o.statement(ctx, "VACUUM outbox, relay_state.ledger"), checkpoint),
	)
}

// beginDay does what is not counted, because it costs no more for a real day than for a shortened one.
func (o *keptOutbox) beginDay(ctx context.Context) error {
	writing := time.Duration(o.cfg.dayEvents()) * time.Second / lifeRate
	length := audit.DefaultEvery + 2*writing // a slow disk delays the writers
	return inOrder(
		o.statement(ctx, "ANALYZE outbox, relay_state.ledger"),
		func() error { return pause(ctx, time.Until(o.roomUntil.Add(betweenDays))) },
		func() error { return o.addDay(ctx, time.Now().Add(length)) },
		func() error { return o.showPartitionEmpty(ctx) },
		o.statement(ctx, "CHECKPOINT"),
	)
}

// showPartitionEmpty waits for the audit, to which a partition that arrives with rows would be a reason to sweep.
func (o *keptOutbox) showPartitionEmpty(ctx context.Context) error {
	if !o.partitioned {
		return nil
	}
	return o.nextAudit(ctx)
}

// expiredDays returns the number of days whose rows are too old, and the end of the last of them.
func (o *keptOutbox) expiredDays() (days int, end time.Time) {
	days = len(o.ends) - daysKept
	return days, o.ends[days-1]
}

// pruneOldestDay returns when the day's rows are gone, and the leader has deleted the segments with their receipts.
func (o *keptOutbox) pruneOldestDay(ctx context.Context) error {
	days, end := o.expiredDays()
	if _, _, err := o.output(ctx, "outbox", "prune", "--older-than", time.Since(end).Truncate(time.Second).String()); err != nil {
		return err
	}
	// A segment that reaches into the next day stays. The others go in one turn of the audit, which the pause outlasts.
	const mostInSegment = 2 * ledger.ChunkEntries
	return sandbox.Until(ctx, patience, "the receipts expire", func() (gone bool, err error) {
		err = o.conn.QueryRow(ctx, `SELECT NOT EXISTS (SELECT FROM relay_state.ledger WHERE acked AND first_seq <= $1 AND entries <> '')`,
			days*o.cfg.dayEvents()-mostInSegment).Scan(&gone)
		return gone, errors.Join(err, pause(ctx, time.Second))
	})
}

// checkDay fails unless retention has removed exactly the oldest day, and no sweep has added to another stage.
func (o *keptOutbox) checkDay(ctx context.Context, began time.Time) error {
	_, end := o.expiredDays()
	var old, kept int
	var dropped bool
	err := o.conn.QueryRow(ctx, `SELECT count(*) FILTER (WHERE created_at < $1), count(*), to_regclass($2) IS NULL FROM outbox`,
		end, partitionUntil(end)).Scan(&old, &kept, &dropped)
	if err != nil {
		return err
	}
	if old > 0 || kept < daysKept*o.cfg.dayEvents() || !dropped {
		return fmt.Errorf("retention has left %d rows, of which %d are old; the partition is gone: %t", kept, old, dropped)
	}
	last, err := o.audited(ctx)
	if err == nil && last.swept().After(began) {
		return errors.New("the audit has swept before its stage")
	}
	return err
}

// sweep compares all rows once. A new leader does that at once if the audit's position has a sign of trouble.
func (o *keptOutbox) sweep(ctx context.Context) error {
	began := time.Now()
	return inOrder(
		func() error { return o.stopRelay(ctx) },
		o.statement(ctx, `UPDATE relay_state.slots SET value = value || '{"signs": 1, "swept": 0}', written_by = pg_current_xact_id()
			WHERE section = 'position'`),
		func() error { return o.startSweeping(ctx, "10GB", "--on-slot-lost=repair") },
		func() error { return o.awaitAudit(ctx, func(a audited) bool { return a.swept().After(began) }) },
	)
}
