package test

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
)

// An old row is delivered, and a young one with its id is pending, because no relay runs.
func TestPruneDoesNotWaitForAYoungRowWithAnOldRowsID(t *testing.T) {
	t.Parallel()
	sandbox.Long(t)
	for name, newTable := range map[string]func(*testing.T) *scene{
		"without a key":  keylessScene,
		"in a partition": partitionedScene,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newTable(t)
			s.createdAt = "now() - interval '10 d'"
			s.deliver(2, noAudit)
			s.stop()
			// A row that was created after the stored event's commit would count as a reused id, and not as pending.
			s.Exec(`INSERT INTO outbox VALUES ($1, 'a', '"other"', now() - interval '1 d')`, eventID(1))

			// Nothing moves the slot, so a pass that waited for the young row would take all of --wait.
			const wait = 2 * time.Minute
			noneKept := reply{
				"rows": 1, "rows_missing": 0, "rows_unknown": 0, "rows_parked": 0, "rows_from_before_the_slot": 0,
				"rows_committed_recently": 0,
			}
			began := time.Now()
			s.expect(0, noneKept, "outbox", "prune", "--older-than=7d", "--wait="+wait.String())
			if took := time.Since(began); took >= wait {
				t.Errorf("the pass has waited for the young row: it took %s", took)
			}
			expectKept(t, s.World, eventID(1), eventID(1))

			// Only the pending row has kept the old one.
			s.run(noAudit)
			s.WaitCount(3)
			s.WaitRecorded()
			s.expect(0, noneKept, "outbox", "prune", "--older-than=7d")
			expectKept(t, s.World, eventID(1))
		})
	}
}
