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

// FetchWhere is Fetch for those of the rows that meet an SQL condition, or for all if that is "". [Set.CheckCondition]
// must have accepted the condition. A brief query allows none.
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

// matching returns the indexes of the rows that meet a user's condition. A time in the condition must mean what it
// means in psql, whereas events are read in UTC. So this is a query of its own, for which relay's session settings are
// reset.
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
