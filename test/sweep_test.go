package test

import (
	"encoding/json"
	"fmt"
	"math"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/harness"
)

// A sweep waits for the blocks that it is charged, so that count decides its rate. The rows' ctids are the record of what it
// has read.
func TestSweepIsChargedWhatItReads(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for name, c := range map[string]struct {
		fill   func(*scene)
		slices int
	}{
		// The first slice also selects NULL, and so gets its rows from a bitmap, in the order of their blocks.
		"concurrent writers": {(*scene).writeInTurns, 2},
		"scattered rows": {func(s *scene) { // a block's rows belong to different slices
			s.createdAt = "now() - interval '3 d' + (i % 8 * 1000 + i / 8) * interval '1 s'"
			s.write(sweptRows)
		}, 1},
		"rows deleted by retention": {func(s *scene) {
			s.createdAt = "now() - interval '3 d' + i * interval '1 s'"
			s.write(sweptRows)
			s.Exec(`DELETE FROM outbox WHERE ` + whereEvent("<=", sweptRows/2))
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScene(t, harness.Config{DDL: []string{
				`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text, payload jsonb, created_at timestamptz, filler text DEFAULT repeat('x', 1000))
					WITH (autovacuum_enabled = false)`,
				`CREATE INDEX ON outbox (created_at)`,
			}})
			c.fill(s)
			s.Exec(`ANALYZE outbox`)
			s.run(noAudit)
			s.WaitRecorded()
			s.stop()
			s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`) // a sweep is due
			s.run(auditOften, slowSweep)
			s.await(`coalesce((`+position+` -> 'sweep' ->> 'rows')::int >= $1, false)`, c.slices*slowSliceRows)
			s.stop()

			var charged, read, percent float64
			s.must(s.Conn.QueryRow(t.Context(), `SELECT (sweep ->> 'blocks')::int, count(DISTINCT (ctid::text::point)[0]),
					100 * count(*) / (SELECT count(*) FROM outbox)
				FROM outbox, (SELECT `+position+` -> 'sweep') AS stored (sweep)
				WHERE extract(epoch FROM created_at) * 1000000 > (sweep -> 'walk' -> 'rest' ->> 'to')::bigint GROUP BY 1`).
				Scan(&charged, &read, &percent))
			t.Logf("%v blocks read, %v charged", read, charged)
			if charged < read || charged > 1.1*read { // a block at the edge of two slices is read for both
				t.Errorf("the sweep has read %v blocks, and is charged %v", read, charged)
			}
			var status struct{ Sweep struct{ Percent float64 } }
			_, stdout, _ := s.Do("status", "--json")
			s.must(json.Unmarshal([]byte(stdout), &status))
			if math.Abs(status.Sweep.Percent-percent) > 1 {
				t.Errorf("the sweep has compared %v %% of the rows, and status says %v %%", percent, status.Sweep.Percent)
			}
		})
	}
}

// writeInTurns has several connections write one event each in turn. Each backend fills a block of its own.
func (s *scene) writeInTurns() {
	var writers [sweepWriters]*pgx.Conn
	for i := range writers {
		writers[i] = connect(s.t, s.World)
	}
	insert := fmt.Sprintf(`INSERT INTO outbox (id, topic, payload, created_at)
		SELECT %s, 'a', to_jsonb(i), now() - interval '3 d' FROM (VALUES ($1::int)) AS event (i)`, idSQL)
	for i := range sweptRows {
		s.written++
		_, err := writers[i%sweepWriters].Exec(s.t.Context(), insert, s.written)
		s.must(err)
	}
}
