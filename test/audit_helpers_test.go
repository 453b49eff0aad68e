package test

import (
	"github.com/relay/relay/internal/evidence/rowset"
)

const (
	noSweep   = "--audit-sweep-rate=0"
	largeRows = rowset.SmallBlocks + 100
)

// auditNewRow delivers an event of a table, and waits for a new pass. An idle audit stores nothing.
func (s *scene) auditNewRow(table string) {
	s.t.Helper()
	before := s.text(`now()`)
	s.writeTo(table, "a", 1)
	s.run(auditOften)
	s.await(`EXISTS (SELECT FROM relay_state.slots WHERE section = 'audit' AND (value ->> 'compared_at')::timestamptz > $1::text::timestamptz)`,
		before)
}

const (
	auditOften = "--audit-every=300ms"
	noAudit    = "--audit-every=0"
)
