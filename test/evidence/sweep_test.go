package evidence

import (
	"encoding/json"
	"fmt"
	"math"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/relay/relay/internal/sandbox"
	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// A sweep waits for the blocks that it is charged, so that count decides its rate. The rows' ctids are the record of what it
// has read.
func TestSweepIsChargedWhatItReads(t *testing.T) {
	t.Parallel()
	sandbox.Full(t)
	for name, c := range map[string]struct {
		fill   func(*fixture.Scene)
		slices int
	}{
		// The first slice also selects NULL, and so gets its rows from a bitmap, in the order of their blocks.
		"concurrent writers": {writeInTurns, 2},
		"scattered rows": {func(s *fixture.Scene) { // a block's rows belong to different slices
			s.CreatedAt = "now() - interval '3 d' + (i % 8 * 1000 + i / 8) * interval '1 s'"
			s.Write(fixture.SweptRows)
		}, 1},
		"rows deleted by retention": {func(s *fixture.Scene) {
			s.CreatedAt = "now() - interval '3 d' + i * interval '1 s'"
			s.Write(fixture.SweptRows)
			s.Exec(`DELETE FROM outbox WHERE ` + fixture.WhereEvent("<=", fixture.SweptRows/2))
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := fixture.NewScene(t, harness.Config{DDL: []string{
				`CREATE TABLE outbox (id uuid PRIMARY KEY, topic text, payload jsonb, created_at timestamptz, filler text DEFAULT repeat('x', 1000))
					WITH (autovacuum_enabled = false)`,
				`CREATE INDEX ON outbox (created_at)`,
			}})
			c.fill(s)
			s.Exec(`ANALYZE outbox`)
			s.Run(fixture.NoAudit)
			s.WaitRecorded()
			s.Stop()
			s.Exec(`DELETE FROM relay_state.slots WHERE section IN ('audit', 'position')`) // a sweep is due
			s.Run(fixture.AuditOften, fixture.SlowSweep)
			s.Await(`coalesce((`+fixture.AuditPosition+` -> 'sweep' ->> 'rows')::int >= $1, false)`, c.slices*slowSliceRows)
			s.Stop()

			var charged, read, percent float64
			s.Must(s.Conn.QueryRow(t.Context(), `SELECT (sweep ->> 'blocks')::int, count(DISTINCT (ctid::text::point)[0]),
					100 * count(*) / (SELECT count(*) FROM outbox)
				FROM outbox, (SELECT `+fixture.AuditPosition+` -> 'sweep') AS stored (sweep)
				WHERE extract(epoch FROM created_at) * 1000000 > (sweep -> 'walk' -> 'rest' ->> 'to')::bigint GROUP BY 1`).
				Scan(&charged, &read, &percent))
			t.Logf("%v blocks read, %v charged", read, charged)
			if charged < read || charged > 1.1*read { // a block at the edge of two slices is read for both
				t.Errorf("the sweep has read %v blocks, and is charged %v", read, charged)
			}
			var status struct{ Sweep struct{ Percent float64 } }
			_, stdout, _ := s.Do("status", "--json")
			s.Must(json.Unmarshal([]byte(stdout), &status))
			if math.Abs(status.Sweep.Percent-percent) > 1 {
				t.Errorf("the sweep has compared %v %% of the rows, and status says %v %%", percent, status.Sweep.Percent)
			}
		})
	}
}

// writeInTurns has several connections write one event each in turn. Each backend fills a block of its own.
func writeInTurns(s *fixture.Scene) {
	var writers [sweepWriters]*pgx.Conn
	for i := range writers {
		writers[i] = harness.Connect(s.T, s.World)
	}
	insert := fmt.Sprintf(`INSERT INTO outbox (id, topic, payload, created_at)
		SELECT %s, 'a', to_jsonb(i), now() - interval '3 d' FROM (VALUES ($1::int)) AS event (i)`, fixture.IDSQL)
	for i := range fixture.SweptRows {
		s.Written++
		_, err := writers[i%sweepWriters].Exec(s.T.Context(), insert, s.Written)
		s.Must(err)
	}
}
