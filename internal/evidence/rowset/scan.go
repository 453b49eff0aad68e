package rowset

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/extsort"
)

// Scan reads all rows of some tables piece by piece, for a later comparison. It needs no connection between two pieces.
// It has no snapshot, so it can miss a row that is updated meanwhile. It belongs to one goroutine, and must be closed.
type Scan struct {
	tables []Table
	rows   *extsort.Sorter[Row] // that were read so far
	table  int                  // the index of the table that the next piece is of
	block  int64                // at which that piece begins, in each of the table's heaps
}

// NewScan begins a scan of the blocks that the tables have now.
func NewScan(ctx context.Context, conn *pgx.Conn, tables []Table) (*Scan, error) {
	s := &Scan{tables: slices.Clone(tables), rows: extsort.New(byID, true)}
	for i := range s.tables {
		if err := s.tables[i].FindHeaps(ctx, conn); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// Close frees the rows. s may be nil.
func (s *Scan) Close() {
	if s != nil {
		s.rows.Close()
	}
}

// Done reports whether all rows are read.
func (s *Scan) Done() bool { return s.table == len(s.tables) }

// Next adds the rows of about so many further blocks to the scan, going from one table to the next. It returns the
// number of blocks that it has read.
func (s *Scan) Next(ctx context.Context, conn *pgx.Conn, blocks int64) (read int64, err error) {
	if err := Prepare(ctx, conn); err != nil {
		return 0, err
	}
	for !s.Done() && read < blocks {
		t := &s.tables[s.table]
		end := s.block + t.step(blocks-read)
		err := t.Scan(ctx, conn, inBlocks(s.block, end), func(r Row) error {
			r.Source = uint32(s.table)
			s.rows.Add(r)
			t.noteID(r)
			return nil
		})
		if err != nil {
			return read, fmt.Errorf("read table %s: %w", t.From, err)
		}
		// A heap that ends within the piece, or before it, counts only with the blocks that it has.
		for _, h := range t.Heaps {
			read += max(0, min(end, h.Blocks)-s.block)
		}
		s.block = end
		if end >= t.longest() {
			s.table++
			s.block = 0
		}
	}
	return read, nil
}

// takeScan makes the rows of a finished scan those of the set.
func (s *Set) takeScan(ctx context.Context, scan *Scan) error {
	if !slices.EqualFunc(s.Tables, scan.tables, func(a, b Table) bool { return a.Catalog.OID == b.Catalog.OID }) {
		return errors.New("the slot's tables have changed during the scan")
	}
	// The scan gets the set's empty sorter, so each of the two still closes one.
	s.rows, scan.rows = scan.rows, s.rows
	for i := range s.Tables {
		s.Tables[i].Heaps = scan.tables[i].Heaps
		s.Tables[i].derived = scan.tables[i].derived
		if err := s.Tables[i].checkFiles(ctx, s.conn); err != nil {
			return fmt.Errorf("read table %s: %w", s.Tables[i].From, err)
		}
	}
	return nil
}
