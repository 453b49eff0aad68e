package rowset

import (
	"context"
	"fmt"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/slot"
	"github.com/relay/relay/stream"
)

// readSameIDs adds the rows outside the filter that may have a selected row's id, if the query asks for them. A scan
// goes by a Bloom filter, and so adds a few that have no such id. The join of package reconcile drops those.
func (s *Set) readSameIDs(ctx context.Context) error {
	if !s.query.SameIDs || s.Unique {
		return nil
	}
	if s.query.Indexed {
		return s.lookUpSameIDs(ctx)
	}
	return s.readTables(ctx, func(t Table) string { return "(" + s.filter(t) + ") IS NOT TRUE" }, func(r Row) {
		if s.selected.mayHave(r.Key) {
			r.OnlySameID = true
			s.rows.Add(r)
		}
	})
}

// FindsSameIDs reports whether an Indexed query can find the other rows with the ids of its rows without a scan.
func FindsSameIDs(ctx context.Context, conn *pgx.Conn, tables []Table) (bool, error) {
	for _, t := range tables {
		if indexed, err := t.Indexed(ctx, conn, outbox.ColumnID); !indexed || err != nil {
			return false, err
		}
	}
	return true, nil
}

// lookUpSameIDs adds the rows outside the filter that have a selected row's id. It asks every table for those ids, a
// batch at a time.
func (s *Set) lookUpSameIDs(ctx context.Context) error {
	found := extsort.New(byID, s.query.Background) // an addition to the set would end its cursor
	defer found.Close()
	searches := map[outbox.Table]*idSearch{}
	for _, t := range s.Tables {
		var err error
		if searches[t.From], err = newIDSearch(ctx, s.conn, t, s.filter(t)); err != nil {
			return fmt.Errorf("read table %s: %w", t.From, err)
		}
	}
	// The rows of one id can span batches, and the other rows with that id must be added only once. So wanted has every
	// id of a batch, but is true only for those that the previous batch did not have.
	var previous map[stream.Key]bool
	err := s.rows.Batches(FetchRows, func(batch []Row) error {
		wanted := make(map[stream.Key]bool, len(batch))
		for _, r := range batch {
			_, asked := previous[r.Key]
			wanted[r.Key] = !asked
		}
		previous = wanted
		return s.searchBatch(ctx, searches, batch, func(r Row) {
			r.OnlySameID = true
			if wanted[r.Key] {
				found.Add(r)
			}
		})
	})
	if err != nil {
		return err
	}
	sorted := found.Sorted()
	for sorted.Peek() != nil {
		s.rows.Add(sorted.Pop())
	}
	return sorted.Err()
}

// searchBatch passes to visit the rows outside the filter that each table's search finds for the ids of a batch.
func (s *Set) searchBatch(
	ctx context.Context, searches map[outbox.Table]*idSearch, batch []Row, visit func(Row),
) error {
	ids, err := s.idTexts(ctx, batch)
	if err != nil {
		return err
	}
	where := map[outbox.Table]string{}
	for from, search := range searches {
		if where[from], err = search.condition(ctx, s.conn, batch, ids); err != nil {
			return fmt.Errorf("read table %s: %w", from, err)
		}
	}
	return s.readTables(ctx, func(t Table) string { return where[t.From] }, visit)
}

// idTexts returns the ids of rows as text. The key of a uuid column is the id itself. Any other key can be a hash, so
// those ids are read from the table, which can omit that of a row which has changed since it was read.
func (s *Set) idTexts(ctx context.Context, rows []Row) (ids []string, err error) {
	var hashed []Row
	for _, r := range rows {
		if s.Tables[r.Source].idColumn().Is("uuid") {
			ids = append(ids, uuid.UUID(r.Key).String())
		} else {
			hashed = append(hashed, r)
		}
	}
	if len(hashed) == 0 {
		return ids, nil
	}
	selects := make([]string, len(s.Tables))
	for i, t := range s.Tables {
		id := "o." + t.Column(outbox.ColumnID)
		selects[i] = "SELECT format('%s', " + id + ")" + t.wantedRow() + " AND " + id + " IS NOT NULL"
	}
	var id string
	_, err = pgx.ForEachRow(s.queryRows(ctx, forEachWanted(selects), hashed), []any{&id, nil}, func() error {
		ids = append(ids, id)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read rows of the outbox: %w", err)
	}
	return ids, nil
}

func (t *Table) idColumn() *slot.Column { return t.Catalog.Column(t.Layout.Column(outbox.ColumnID)) }

// hasID returns an SQL condition for the rows with one of some ids. Tables that share a slot have uuid or text ids, so
// only a uuid column can meet an id that its type would refuse.
func (t *Table) hasID(ids []string) string {
	column := t.idColumn()
	onlyUUIDs := column.Is("uuid")
	text := column.HoldsText()
	var literals []string
	for _, id := range ids {
		isUUID := len(id) == 36 && uuid.Validate(id) == nil
		switch {
		case onlyUUIDs && !isUUID:
			continue
		case text && isUUID: // in upper and in lower case it has the same key
			literals = append(literals, quote.SQL(strings.ToLower(id)), quote.SQL(strings.ToUpper(id)))
		}
		literals = append(literals, quote.SQL(id))
	}
	if len(literals) == 0 {
		return "false"
	}
	return t.Column(outbox.ColumnID) + " IN (" + strings.Join(literals, ", ") + ")"
}

// uniqueIDs reports whether one unique index covers the ids of all rows.
func (s *Set) uniqueIDs(ctx context.Context) (unique bool, err error) {
	t := s.Tables[0]
	if len(s.Tables) > 1 || len(t.Heaps) > 1 {
		return false, nil
	}
	err = s.conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
		WHERE indrelid = $1::oid AND attname = $2::name AND indisunique AND indisvalid AND indnkeyatts = 1 AND indpred IS NULL)`,
		pgx.QueryExecModeExec, t.Catalog.OID, t.Layout.Column(outbox.ColumnID)).Scan(&unique)
	if err != nil {
		return false, fmt.Errorf("inspect the indexes of %s: %w", t.From, err)
	}
	return unique, nil
}
