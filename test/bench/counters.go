package main

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// reads are PostgreSQL's counters of the outbox and its indexes. Blocks include those that inserts touch.
type reads struct{ rows, blocks, inserted, seconds figure }

// readsDuring returns by how much the counters grow during work. A backend reports its own within ten seconds.
func (w *world) readsDuring(ctx context.Context, work func() error) (reads, error) {
	counters := func() (r reads, err error) {
		err = w.conn.QueryRow(ctx, `SELECT (seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes i WHERE i.relid = t.relid))::float8,
			(heap_blks_read + heap_blks_hit + idx_blks_read + idx_blks_hit)::float8, n_tup_ins::float8
			FROM pg_stat_user_tables t JOIN pg_statio_user_tables USING (relid) WHERE relid = 'outbox'::regclass`).Scan(&r.rows, &r.blocks, &r.inserted)
		return r, err
	}
	began := time.Now()
	before, errBefore := counters()
	errWork := work()
	after, err := counters()
	return reads{after.rows - before.rows, after.blocks - before.blocks, after.inserted - before.inserted, figure(time.Since(began).Seconds())},
		errors.Join(errBefore, errWork, err)
}

// written is the WAL of relay's transactions, in bytes, full-page images included.
type written struct{ total, largest figure }

// walDuring returns what is written during work by the transactions that neither insert an event nor analyze a table, as
// autovacuum does after the bench has filled one. It is unknown without pg_walinspect, which PostgreSQL has from version 15 on,
// and on the user's own server, where others write too.
func (w *world) walDuring(ctx context.Context, work func() error) (_ written, err error) {
	const unsupported, undefinedFile = "0A000", "58P01"
	wal := written{unknown(), unknown()}
	if w.pg == nil {
		return wal, work()
	}
	_, err = w.conn.Exec(ctx, "CREATE EXTENSION IF NOT EXISTS pg_walinspect")
	if e, is := errors.AsType[*pgconn.PgError](err); is && (e.Code == unsupported || e.Code == undefinedFile) {
		return wal, work()
	}
	slot, from := newName(), "" // the slot retains the WAL until it has been read
	if err == nil {
		err = w.conn.QueryRow(ctx, "SELECT pg_current_wal_flush_lsn()::text FROM pg_create_physical_replication_slot($1, true, true)", slot).Scan(&from)
	}
	if err == nil {
		err = work()
	}
	if err != nil {
		return wal, err
	}
	err = w.conn.QueryRow(ctx, `SELECT coalesce(sum(bytes), 0)::float8, coalesce(max(bytes), 0)::float8 FROM (
		SELECT sum(record_length) AS bytes FROM pg_get_wal_records_info($1::text::pg_lsn, pg_current_wal_flush_lsn())
		WHERE xid::text <> '0' GROUP BY xid::text
		HAVING bool_or(block_ref ~ 'rel ') AND NOT bool_or(
			block_ref ~ format('/(%s|%s) ', pg_relation_filenode('outbox'), pg_relation_filenode('pg_statistic')))) transactions`,
		from).Scan(&wal.total, &wal.largest)
	_, errDrop := w.conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", slot)
	return wal, errors.Join(err, errDrop)
}

// storage has the bytes of the outbox and the ledger with their indexes, and the bytes of WAL and the events that were ever written.
type storage struct{ table, ledger, wal, inserted figure }

func (w *world) storage(ctx context.Context) (s storage, err error) {
	err = w.conn.QueryRow(ctx, `SELECT pg_total_relation_size('outbox')::float8, pg_total_relation_size('relay_state.ledger')::float8,
		(pg_current_wal_lsn() - '0/0')::float8, pg_stat_get_tuples_inserted('outbox'::regclass)::float8`).Scan(&s.table, &s.ledger, &s.wal, &s.inserted)
	return s, err
}
