package rowset

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/postgres/pgtext"
	"github.com/relay/relay/internal/servers"
	"github.com/relay/relay/outbox"
)

// CheckCondition has PostgreSQL parse a user's condition, without running it. It is parsed without parentheses: an
// unbalanced one would escape those of a query, and select other rows.
func (s *Set) CheckCondition(ctx context.Context, condition string) error {
	if condition == "" {
		return nil
	}
	for _, t := range s.Tables {
		if _, err := s.conn.PgConn().Prepare(ctx, "", "SELECT FROM "+t.From.SQL()+" AS o WHERE "+condition+"\nAND true", nil); err != nil {
			return servers.Explain(fmt.Sprintf("cannot use condition %q on %s", condition, t.Table), err)
		}
	}
	return nil
}

// FetchWhere is Fetch for those of the rows that meet a checked SQL condition; "" for all. A brief query allows no
// condition.
func (s *Set) FetchWhere(ctx context.Context, rows []Row, condition string, visit func(int, Order, *outbox.Event) error) error {
	if condition == "" || len(rows) == 0 {
		return s.Fetch(ctx, rows, visit)
	}
	indexes, err := s.matching(ctx, rows, condition)
	if err != nil {
		return fmt.Errorf("read rows of the outbox: %w", err)
	}
	return s.fetchSome(ctx, rows, indexes, visit)
}

// matching returns the indexes of the rows that meet a condition. It is a query of its own, since events are read in
// UTC and a time in the condition must mean what it means in psql.
func (s *Set) matching(ctx context.Context, rows []Row, condition string) ([]int, error) {
	selects := make([]string, len(s.Tables))
	for i, t := range s.Tables {
		selects[i] = "SELECT" + t.wantedRow() + " AND (" + condition + "\n)" // the line feed ends a comment
	}
	if err := pgtext.Apply(ctx, s.conn.PgConn(), pgtext.Reset()); err != nil {
		return nil, err
	}
	indexes, err := pgx.CollectRows(s.queryRows(ctx, forEachWanted(selects), rows), pgx.RowTo[int])
	if err != nil {
		return nil, err
	}
	return indexes, pgtext.Apply(ctx, s.conn.PgConn(), pgtext.Set())
}
