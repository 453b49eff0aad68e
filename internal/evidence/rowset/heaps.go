package rowset

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/outbox"
)

// Heap is a table, a partition or an inheritance child.
type Heap struct {
	OID    uint32
	Name   outbox.Table
	File   uint32 // relfilenode: a rewrite changes it, and moves every row
	Blocks int64

	// What ANALYZE or VACUUM last saw.
	countedBlocks int64
	countedRows   float64
}

// treeSQL lists the relation $1 and all that inherit from it.
const treeSQL = `WITH RECURSIVE tree (relid) AS (
	SELECT $1::text::regclass::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = relid WHERE NOT inhdetachpending) `

// FindHeaps fills in Heaps.
func (t *Table) FindHeaps(ctx context.Context, conn *pgx.Conn) (err error) {
	rows, _ := conn.Query(ctx, treeSQL+`SELECT c.oid, n.nspname::text, c.relname::text, c.relfilenode,
		coalesce(pg_relation_size(c.oid), 0) / current_setting('block_size')::int, c.relpages, greatest(c.reltuples, 0)::float8
		FROM tree JOIN pg_class c ON c.oid = relid JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'r'`,
		pgx.QueryExecModeExec, t.From.SQL())
	t.Heaps, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (h Heap, err error) {
		err = row.Scan(&h.OID, &h.Name.Schema, &h.Name.Name, &h.File, &h.Blocks, &h.countedBlocks, &h.countedRows)
		return h, err
	})
	return err
}

// Activity returns a text that changes when rows of the table change, without reading it. PostgreSQL reports its
// counters with a delay of seconds. Without track_counts any WAL counts.
func (t *Table) Activity(ctx context.Context, conn *pgx.Conn) (text string, err error) {
	err = conn.QueryRow(ctx, treeSQL+`SELECT md5(concat(pg_postmaster_start_time(),
		CASE WHEN NOT current_setting('track_counts')::bool THEN pg_current_wal_insert_lsn() END,
		string_agg(concat_ws(' ', pg_relation_filenode(relid), pg_relation_size(relid), pg_stat_get_tuples_inserted(relid),
			pg_stat_get_tuples_updated(relid), pg_stat_get_tuples_deleted(relid)), ',' ORDER BY relid))) FROM tree`,
		t.From.SQL()).Scan(&text)
	return text, err
}

// inBlocks selects a piece: the same range of blocks in every heap. Reading through the parent needs no privilege on
// the others.
func inBlocks(from, to int64) string {
	return fmt.Sprintf("ctid >= '(%d,0)' AND ctid < '(%d,0)'", from, to)
}

// step returns the length of a piece that has about so many blocks in all. A piece is the same range in every heap, so
// with four heaps of equal size, 4096 blocks are a step of 1024.
func (t *Table) step(blocks int64) int64 { return max(1, blocks*t.longest()/max(t.Blocks(), 1)) }

// longest returns the number of blocks of the largest heap.
func (t *Table) longest() (blocks int64) {
	for _, h := range t.Heaps {
		blocks = max(blocks, h.Blocks)
	}
	return blocks
}

// Blocks returns the size of all heaps.
func (t *Table) Blocks() (blocks int64) {
	for _, h := range t.Heaps {
		blocks += h.Blocks
	}
	return blocks
}

// ErrRewritten is the error of a comparison during which a table was rewritten: its rows have moved, and an older
// snapshot sees none of them.
var ErrRewritten = errors.New("it was rewritten during the comparison: try again")

// checkFiles returns ErrRewritten if a heap is no longer the file that it was.
func (t *Table) checkFiles(ctx context.Context, conn *pgx.Conn) error {
	oids := make([]uint32, len(t.Heaps))
	files := make([]uint32, len(t.Heaps))
	for i, h := range t.Heaps {
		oids[i] = h.OID
		files[i] = h.File
	}
	var rewritten bool
	err := conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM unnest($1::oid[], $2::oid[]) AS h (relid, file)
		WHERE pg_relation_filenode(relid) <> file)`, pgx.QueryExecModeExec, oids, files).Scan(&rewritten)
	if rewritten {
		return ErrRewritten
	}
	return err
}
