package slot

import (
	"context"
	"slices"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/outbox"
)

// No deadline may end the listing of earlier rows, which takes as long as the table is large.
func TestCreateCountsALargeTableInSteps(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	const rows = countStep + 1
	b := newSlotDatabase(t)
	b.exec(`CREATE TABLE later (LIKE outbox INCLUDING DEFAULTS)`)
	b.exec(`INSERT INTO later (id, topic, payload) SELECT gen_random_uuid(), 'a', '1' FROM generate_series(1, 100001)`)
	later := outbox.Table{Schema: "public", Name: "later"}
	joining, fresh := b.cfg, b.cfg
	joining.Tables = []outbox.Table{b.cfg.Tables[0], later}
	fresh.Tables, fresh.Slot, fresh.Publication = []outbox.Table{later}, b.cfg.Slot+"_2", b.cfg.Publication+"_2"
	b.create()
	for name, cfg := range map[string]Config{"a table that joins": joining, "a new slot": fresh} {
		var shown []int64
		limited := true
		created, err := Create(t.Context(), b.cc, cfg, CreateOptions{
			OnCount: func(_ outbox.Table, rows int64) { shown = append(shown, rows) },
			OnFirstServed: func(ctx context.Context, _ *pgx.Conn, _ []outbox.Table) error {
				_, limited = ctx.Deadline()
				return nil
			},
		})
		if err != nil || created.EarlierRows == nil || *created.EarlierRows != rows || limited || !slices.Equal(shown, []int64{countStep}) {
			t.Errorf("%s: %+v, %v, progress %v, deadline %t", name, created, err, shown, limited)
		}
	}
}
