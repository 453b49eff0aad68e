package retention

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
)

// An old row is delivered, and a young one with its id is pending, because no relay runs.
func TestPruneDoesNotWaitForAYoungRowWithAnOldRowsID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, newTable := range map[string]func(*testing.T) *fixture.Scene{
		"without a key":  fixture.KeylessScene,
		"in a partition": fixture.PartitionedScene,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTable(t)
			s.CreatedAt = "now() - interval '10 d'"
			s.Deliver(2, fixture.NoAudit)
			s.Stop()
			// A row that was created after the stored event's commit would count as a reused id, and not as pending.
			s.Exec(`INSERT INTO outbox VALUES ($1, 'a', '"other"', now() - interval '1 d')`, fixture.EventID(1))

			// Nothing moves the slot, so a pass that waited for the young row would take all of --wait.
			const wait = 2 * time.Minute
			noneKept := fixture.Reply{
				"rows": 1, "rows_missing": 0, "rows_unknown": 0, "rows_parked": 0, "rows_from_before_the_slot": 0,
				"rows_committed_recently": 0,
			}
			began := time.Now()
			s.Expect(0, noneKept, "outbox", "prune", "--older-than=7d", "--wait="+wait.String())
			if took := time.Since(began); took >= wait {
				t.Errorf("the pass has waited for the young row: it took %s", took)
			}
			fixture.ExpectKept(t, s.World, fixture.EventID(1), fixture.EventID(1))

			// Only the pending row has kept the old one.
			s.Run(fixture.NoAudit)
			s.WaitCount(3)
			s.WaitRecorded()
			s.Expect(0, noneKept, "outbox", "prune", "--older-than=7d")
			fixture.ExpectKept(t, s.World, fixture.EventID(1))
		})
	}
}
