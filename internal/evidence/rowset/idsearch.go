package rowset

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// idSearch finds the rows of one table that are outside a filter and have certain ids. In a partitioned table, seeking
// an id descends the index of every partition, so it avoids that where it can.
type idSearch struct {
	table    Table
	outside  string // SQL: the row does not meet the filter
	occupied string // SQL that every row meets, and by which PostgreSQL skips the empty partitions of the coming days
	// byRange means that a batch's whole range of ids is read, which is cheaper than seeking each id if few others lie
	// between them. It begins true for a partitioned table with uuid ids, and ends with the first range that has too
	// many.
	byRange bool
}

// idsForSeek is how many entries of a range cost less than seeking one id in a few partitions, even if each needs a
// visit to the heap.
const idsForSeek = 12

// newIDSearch prepares the search for ids among the rows that do not meet filter. For a partitioned table with an index
// on created_at it reads the newest such time, and makes occupied a condition that every row meets, and by which
// PostgreSQL skips the empty partitions beyond that time.
func newIDSearch(ctx context.Context, conn *pgx.Conn, t Table, filter string) (*idSearch, error) {
	s := &idSearch{table: t, outside: "(" + filter + ") IS NOT TRUE", occupied: "true"}
	if t.Catalog.Kind != "p" { // not partitioned
		return s, nil
	}
	s.byRange = t.UUIDColumn()
	if indexed, err := t.TimeIndexed(ctx, conn); !indexed || err != nil {
		return s, err
	}
	column := t.Column(outbox.ColumnCreatedAt)
	var newest string
	err := conn.QueryRow(ctx, "SELECT coalesce(max("+column+")::text, 'infinity') FROM "+t.From.SQL(), pgx.QueryExecModeExec).Scan(&newest)
	// ALL prunes partitions as a plain comparison does, but cannot use an index. Without statistics the planner would
	// prefer the one on created_at, and read a whole partition for each batch.
	s.occupied = "(" + column + " <= ALL (" + quote.SQL(`{"`+newest+`"}`) + ") OR " + column + " IS NULL)"
	return s, err
}

// condition returns an SQL condition for the rows outside the filter that share an id with a batch. The batch is sorted
// by id, and ids has those ids as text. If the whole range can be read, the condition names only the ids found there.
func (s *idSearch) condition(ctx context.Context, conn *pgx.Conn, batch []Row, ids []string) (string, error) {
	if s.byRange {
		shared, complete, err := s.readRange(ctx, conn, batch)
		if err != nil {
			return "", err
		}
		s.byRange = complete
		if complete {
			ids = shared
		}
	}
	return s.table.hasID(ids) + " AND " + s.outside + " AND " + s.occupied, nil
}

// readRange reads the ids outside the filter that lie between the first and the last id of a sorted batch, and returns
// those that the batch has, too. complete is false if it has stopped at its limit, because too many other ids lie in
// between. Few do if ids are ordered by time, or if the table is small.
func (s *idSearch) readRange(ctx context.Context, conn *pgx.Conn, batch []Row) (shared []string, complete bool, err error) {
	id := s.table.Column(outbox.ColumnID)
	limit := idsForSeek * len(batch)
	rows, _ := conn.Query(ctx, fmt.Sprintf("SELECT uuid_send(%[1]s) FROM %[2]s WHERE %[1]s BETWEEN '%[3]s' AND '%[4]s' AND %[5]s LIMIT %[6]d",
		id, s.table.From.SQL(), uuid.UUID(batch[0].Key), uuid.UUID(batch[len(batch)-1].Key), s.outside, limit), pgx.QueryExecModeExec)
	var found []byte
	read, err := pgx.ForEachRow(rows, []any{&found}, func() error {
		key := stream.Key(found)
		if _, has := slices.BinarySearchFunc(batch, key, func(r Row, key stream.Key) int { return bytes.Compare(r.Key[:], key[:]) }); has {
			shared = append(shared, uuid.UUID(key).String())
		}
		return nil
	})
	return shared, read.RowsAffected() < int64(limit), err
}
