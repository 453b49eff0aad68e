package inbox

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// advanceSQL takes the aggregates in their order, so that two transactions never deadlock.
const advanceSQL = `INSERT INTO inbox_sequences AS old (consumer, aggregate_id, sequence)
	SELECT $1, a, s FROM unnest($2::text[], $3::bigint[]) AS new (a, s) ORDER BY a
	ON CONFLICT (consumer, aggregate_id) DO UPDATE SET previous = old.sequence, sequence = greatest(old.sequence, excluded.sequence), processed_at = now()
	RETURNING aggregate_id, previous`

// advance raises the aggregates' last numbers to those of the events, and returns the last numbers before that: 0 for an
// aggregate without a processed event. It waits for another transaction of the same aggregates.
func advance(ctx context.Context, tx pgx.Tx, consumer string, events ...*delivery) (last map[string]int64, err error) {
	highest := map[string]int64{}
	for _, d := range events {
		if d.numbered() {
			highest[d.AggregateID] = max(highest[d.AggregateID], d.Sequence)
		}
	}
	if len(highest) == 0 {
		return nil, nil
	}
	var aggregates []string
	var numbers []int64
	for aggregate, number := range highest {
		aggregates, numbers = append(aggregates, aggregate), append(numbers, number)
	}
	last = make(map[string]int64, len(highest))
	rows, err := tx.Query(ctx, advanceSQL, consumer, aggregates, numbers)
	if err == nil {
		var aggregate string
		var previous int64
		_, err = pgx.ForEachRow(rows, []any{&aggregate, &previous}, func() error {
			last[aggregate] = previous
			return nil
		})
	}
	if err != nil {
		return nil, fmt.Errorf("note the number in inbox_sequences: %w", err)
	}
	return last, nil
}
