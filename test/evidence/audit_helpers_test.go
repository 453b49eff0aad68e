package evidence

import (
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/test/fixture"
)

const largeRows = rowset.SmallBlocks + 100

// auditNewRow delivers an event of a table, and waits for a new pass. An idle audit stores nothing.
func auditNewRow(s *fixture.Scene, table string) {
	s.T.Helper()
	before := s.Text(`now()`)
	s.WriteTo(table, "a", 1)
	s.Run(fixture.AuditOften)
	s.Await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit' AND (value ->> 'compared_at')::timestamptz > $1::text::timestamptz)`,
		before)
}
