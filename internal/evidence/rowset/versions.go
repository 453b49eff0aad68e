package rowset

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/extsort"
)

// dropOldVersions removes the rows that only seem to share an id. Without a snapshot, a row that is updated between two
// pieces can be read in both versions.
//
// It copies the rows into a new sorter. Those whose id occurs more than once are looked up in batches, and only the
// versions that still exist are copied.
func (s *Set) dropOldVersions(ctx context.Context) error {
	if s.query.Consistent || !s.hasRepeatedID() {
		return nil
	}
	all := s.rows
	defer all.Close()
	s.rows = extsort.New(byID, s.query.Background)
	var repeated []Row
	flush := func() error {
		present, err := s.present(ctx, repeated)
		for _, i := range present {
			s.rows.Add(repeated[i])
		}
		repeated = repeated[:0]
		return err
	}
	sorted := all.Sorted()
	sameAsPrevious := false
	for sorted.Peek() != nil {
		r := sorted.Pop()
		sameAsNext := sorted.Peek() != nil && sorted.Peek().Key == r.Key
		if sameAsPrevious || sameAsNext {
			repeated = append(repeated, r)
		} else {
			s.rows.Add(r)
		}
		sameAsPrevious = sameAsNext
		if len(repeated) >= FetchRows {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	return cmp.Or(sorted.Err(), flush())
}

func (s *Set) hasRepeatedID() bool {
	for sorted := s.rows.Sorted(); sorted.Peek() != nil; {
		if r := sorted.Pop(); sorted.Peek() != nil && sorted.Peek().Key == r.Key {
			return true
		}
	}
	return false // the next cursor reports an error
}

// present returns the indexes of the row versions that still exist.
func (s *Set) present(ctx context.Context, rows []Row) (indexes []int, err error) {
	selects := make([]string, len(s.Tables))
	for i, t := range s.Tables {
		selects[i] = "SELECT o.xmin" + t.wantedRow()
	}
	var xmin uint32
	var i int
	_, err = pgx.ForEachRow(s.queryRows(ctx, forEachWanted(selects), rows), []any{&xmin, &i}, func() error {
		if rows[i].Xmin == xmin {
			indexes = append(indexes, i)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("read rows of the outbox: %w", err)
	}
	return indexes, nil
}
