package retention

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
)

// The pace of a deletion.
const (
	pieceRows  = 2000 // for one statement
	restFactor = 2    // the pause after a statement is so many times as long as the statement
)

// rolePath gives the role's search path to the user's triggers, which may name tables without a schema. It ends with
// the transaction.
const rolePath = `SELECT pg_catalog.set_config('search_path', NULL, true)`

// deleteSQL runs with that path, so it names the schema of each operator, function and type, lest a user's own be
// chosen.
const deleteSQL = `DELETE FROM ONLY %s WHERE ctid OPERATOR(pg_catalog.=) ANY ($1::pg_catalog.tid[])
	AND tableoid OPERATOR(pg_catalog.=) $3::pg_catalog.oid
	AND ((ctid, xmin::pg_catalog.text::bigint) OPERATOR(pg_catalog.=) ANY (
		SELECT * FROM ROWS FROM (pg_catalog.unnest($1), pg_catalog.unnest($2::bigint[])))) IS TRUE
	AND (SELECT pg_catalog.pg_relation_filenode($3)) OPERATOR(pg_catalog.=) $4::pg_catalog.oid`

// deleteRows deletes rows piece by piece, with a rest after each. If a piece fails, the pass notes the error, skips the
// other rows of that heap, and goes on with the next heap.
func (p *pruner) deleteRows(ctx context.Context, c *reconcile.Comparison, rows *extsort.Sorter[rowset.Row]) error {
	if p.DryRun {
		p.result.Rows += int64(rows.Len())
		return nil
	}
	if err := pgtext.Apply(ctx, p.conn.PgConn(), pgtext.Reset()+forOthers); err != nil { // for the user's triggers
		return wrap("prepare the session", err)
	}
	sorted := rows.Sorted()
	piece := make([]rowset.Row, 0, pieceRows)
	for sorted.Peek() != nil {
		piece = appendPiece(piece[:0], sorted)
		first := piece[0]
		t := c.Rows.Tables[first.Source]
		i := slices.IndexFunc(t.Heaps, func(h rowset.Heap) bool { return h.OID == first.Heap })
		attachedMeanwhile := i < 0 // such a partition waits for the next pass
		if attachedMeanwhile || p.failed[first.Heap] {
			continue
		}
		began := time.Now()
		if err := p.deletePiece(ctx, t.Heaps[i], piece); err != nil {
			p.fail(t.Table, err)
			p.failed[first.Heap] = true
		}
		p.Progress()
		if err := servers.Pause(ctx, restFactor*min(time.Since(began), time.Second)); err != nil {
			return err
		}
	}
	return sorted.Err()
}

// appendPiece moves the next rows of one heap from sorted to piece, until that has pieceRows. sorted must have a row.
func appendPiece(piece []rowset.Row, sorted *extsort.Cursor[rowset.Row]) []rowset.Row {
	heap := sorted.Peek().Heap
	for len(piece) < pieceRows && sorted.Peek() != nil && sorted.Peek().Heap == heap {
		piece = append(piece, sorted.Pop())
	}
	return piece
}

// deletePiece deletes exactly the row versions that were compared: another row at the same ctid has another xmin,
// unless a rewrite has moved it there. A rewrite gives the heap a new file, and then the statement deletes nothing.
func (p *pruner) deletePiece(ctx context.Context, heap rowset.Heap, piece []rowset.Row) error {
	places := make([]pgtype.TID, len(piece))
	xmins := make([]int64, len(piece))
	for i, r := range piece {
		places[i] = pgtype.TID{BlockNumber: r.Block, OffsetNumber: r.Line, Valid: true}
		xmins[i] = int64(r.Xmin)
	}
	var deleted int64
	transaction := &pgx.Batch{}
	transaction.Queue(rolePath)
	deletion := transaction.Queue(fmt.Sprintf(deleteSQL, heap.Name.SQL()), places, xmins, heap.OID, heap.File)
	deletion.Exec(func(tag pgconn.CommandTag) error {
		deleted = tag.RowsAffected()
		return nil
	})
	if err := p.conn.SendBatch(ctx, transaction).Close(); err != nil {
		return wrap(fmt.Sprintf("delete from %s, after %d rows", heap.Name, p.result.Rows), err)
	}
	p.result.Rows += deleted
	return nil
}
