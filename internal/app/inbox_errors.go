package app

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/text/human"
)

// mostErrors bounds the errors shown for a consumer: one that names its event is different each time.
const mostErrors = 5

// deadSummary counts all dead letters of a consumer, and those with its most frequent errors.
type deadSummary struct {
	Consumer string
	Total    int
	Errors   []string // first lines
	Counts   []int    // of Errors
}

// summarizeDead counts a consumer's dead letters: all of them, and those with each of its most frequent errors, up to
// mostErrors. An error is the first line of the reason. If consumer is "", there is a summary for each consumer that
// has dead letters.
func summarizeDead(ctx context.Context, conn *pgx.Conn, consumer string) ([]deadSummary, error) {
	rows, err := conn.Query(ctx, `SELECT consumer, sum(n)::bigint,
			array_agg(error ORDER BY place) FILTER (WHERE place <= $2), array_agg(n ORDER BY place) FILTER (WHERE place <= $2)
		FROM (SELECT consumer, error, count(*) n, row_number() OVER (PARTITION BY consumer ORDER BY count(*) DESC, error) place
			FROM inbox_dead, split_part(reason, E'\n', 1) error WHERE $1 IN ('', consumer) GROUP BY consumer, error) e
		GROUP BY consumer ORDER BY consumer`, consumer, mostErrors)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[deadSummary])
}

// text returns the summary for people: the total, a line for each frequent error, and one for the rest.
func (s deadSummary) text() string {
	text := &strings.Builder{}
	others := s.Total
	fmt.Fprintf(text, "consumer %s has %s:\n", human.Printable(s.Consumer), human.Plural(s.Total, "dead event", "dead events"))
	width := len(human.Count(uint64(s.Total)))
	row := func(n int, what string) { fmt.Fprintf(text, "  %*s  %s\n", width, human.Count(uint64(n)), what) }
	for i, n := range s.Counts {
		row(n, human.Printable(s.Errors[i]))
		others -= n
	}
	if others > 0 {
		row(others, "with other errors")
	}
	return text.String() + "\n"
}
