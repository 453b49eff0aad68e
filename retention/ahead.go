package retention

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	daily "github.com/relay/relay/internal/postgres/partition"
	"github.com/relay/relay/outbox"
)

// AheadDays is the number of days after today for which KeepAhead makes partitions.
const AheadDays = daily.AheadDays

// KeepAhead creates the missing partitions of today and the days after it, and returns their names. They get the
// table's owner, unless PostgreSQL refuses that. It changes nothing if the table is not partitioned by created_at, and
// partitioned is then false. Nor does it if somebody else creates the partitions, for example by month.
func KeepAhead(
	ctx context.Context, conn *pgx.Conn, table outbox.Table, today time.Time,
) (made []string, partitioned bool, err error) {
	t, err := daily.Inspect(ctx, conn, table, "")
	if errors.Is(err, daily.ErrNotByTime) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	made, err = t.Add(ctx, conn, today, "")
	return made, true, err
}

// Ahead returns the end of the time, from today on, for which an outbox that is partitioned by ranges of created_at has
// partitions without a gap.
func Ahead(ctx context.Context, conn *pgx.Conn, table outbox.Table, today time.Time) (until time.Time, err error) {
	t, err := daily.Inspect(ctx, conn, table, "")
	if err != nil {
		return until, err
	}
	return t.End(today), nil
}
