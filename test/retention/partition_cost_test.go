package retention

import (
	"testing"
	"time"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// Five days have rows, and fourteen are empty. The table has no statistics, as after a restore.
// The partition still stays if a row that was never delivered has one of its ids.
func TestDroppingAPartitionReadsLittle(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	const old = 3000
	for name, c := range map[string]struct {
		id     string
		others int // rows of each later day
		most   int // blocks for each old row
	}{
		"like days":   {randomID, old, 15},
		"larger days": {randomID, 5 * old, 15}, // too many ids lie between those of a batch
		"ordered ids": {orderedID, 5 * old, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			today := time.Now().UTC()
			s := fixture.NewScene(t, harness.Config{
				Postgres: harness.OwnPostgres(t, map[string]string{"autovacuum": "off"}), DDL: []string{partitionedOutbox, fixture.DaysDDL(t, today, -4, 14)},
			})
			s.Exec(fillDaySQL(today.AddDate(0, 0, -4), c.id, 1, old, old))
			s.Run(fixture.NoAudit)
			s.WaitRecorded()
			s.Stop()
			for day := -3; day <= 0; day++ {
				s.Exec(fillDaySQL(today.AddDate(0, 0, day), c.id, 1, c.others, c.others))
			}
			skipWAL(s)
			prune := []string{"outbox", "prune", beforeDay(today.AddDate(0, 0, -3)), "--wait=0s", "--dry-run"}
			oldest := []string{"public." + fixture.DayPartitions(t, s.World)[0]}
			blocks := blocksDuring(s, func() { s.Expect(0, fixture.Reply{"partitions": oldest}, prune...) }, "outbox%")[0]
			t.Logf("%.1f blocks a row", float64(blocks)/old)
			if blocks > c.most*old {
				t.Errorf("%d blocks for %d rows", blocks, old)
			}

			for _, end := range []string{"ASC", "DESC"} { // of the ids, and so of a batch
				s.Exec(`INSERT INTO outbox SELECT id, topic, '"again"', now() + interval '10 days' FROM ` + oldest[0] + ` ORDER BY id ` + end + ` LIMIT 1`)
				skipWAL(s)
				s.Expect(0, fixture.Reply{"partitions": []string{}}, prune...)
				s.Exec(`DELETE FROM outbox WHERE payload = '"again"'`)
			}
		})
	}
}
