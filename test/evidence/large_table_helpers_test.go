package evidence

import (
	"testing"

	"github.com/relay/relay/test/fixture"
	"github.com/relay/relay/test/harness"
)

// largeScene has delivered old events whose rows take a block each, which makes the table too large to be simply read.
func largeScene(t *testing.T, ddl ...string) *fixture.Scene {
	t.Helper()
	return largeSceneOf(t, harness.Config{DDL: ddl})
}

// largeSceneOf is largeScene for a world of another kind. Its DDL follows the creation of the table.
func largeSceneOf(t *testing.T, cfg harness.Config) *fixture.Scene {
	t.Helper()
	cfg.DDL = append([]string{
		`CREATE TABLE outbox (id uuid, topic text, payload jsonb, created_at timestamptz, filler text DEFAULT repeat('x', 800))
			WITH (fillfactor = 10, autovacuum_enabled = false)`,
	}, cfg.DDL...)
	s := fixture.NewScene(t, cfg)
	s.CreatedAt = "now() - interval '2 h'"
	s.Deliver(largeRows, fixture.NoAudit)
	s.Stop()
	s.CreatedAt = "now()"
	return s
}

const longAgo = "now() - interval '1 h'"

const hasDuty = `EXISTS (SELECT FROM relay_state.slots WHERE section = 'duty' AND value ->> 'since' <> '0')`

const hasBackdating = `EXISTS (SELECT FROM relay_state.slots WHERE section = 'horizon' AND (value -> 'point' ->> 'backdating_ns')::bigint > 3e12)`

const sweepWriters = 8

// slowSliceRows is the number of rows in a slice of fixture.SlowSweep.
const slowSliceRows = 1000
