package rowset

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// SampleIsRandom reports whether the ids of the newest receipts are random UUIDs. Without receipts it looks at a few
// rows.
func SampleIsRandom(ctx context.Context, conn *pgx.Conn, slot string, tables []Table) (random bool, err error) {
	const sample = 20
	l := ledger.Ledger{Conn: conn, Slot: slot}
	seen := 0
	random = true
	newest, err := l.Newest(ctx)
	if err != nil {
		return false, err
	}
	err = l.Read(ctx, ledger.Since(max(0, newest-sample)), nil, func(c *ledger.Chunk) error {
		for e := range c.Entries() {
			seen++
			random = random && IsRandom(e.Key)
		}
		return nil
	})
	for i := 0; i < len(tables) && seen == 0 && err == nil; i++ {
		var id string
		query := fmt.Sprintf("SELECT format('%%s', %s) FROM %s LIMIT %d", tables[i].Column(outbox.ColumnID), tables[i].From.SQL(), sample)
		rows, _ := conn.Query(ctx, query, pgx.QueryExecModeExec) // rows has its error
		_, err = pgx.ForEachRow(rows, []any{&id}, func() error {
			random = random && IsRandom(stream.KeyOf(id))
			return nil
		})
	}
	return random, err
}
