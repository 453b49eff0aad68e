package test

import (
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/stream"
)

// sealSegment fills the ledger's tail with empty chunks, and waits until the leader has sealed it.
func (s *scene) sealSegment() {
	s.t.Helper()
	s.WaitRecorded()
	s.Exec(`INSERT INTO relay_state.ledger (slot, version, acked, stream, first_seq, last_seq, baseline, entries)
		SELECT $1, 1, false, 0, 0, 0, '', '' FROM generate_series(1, 512)`, s.Slot)
	s.await(`NOT EXISTS (SELECT FROM relay_state.ledger WHERE acked AND id > (SELECT coalesce(-min(id), 0) FROM relay_state.ledger))`)
}

// deliverBeforeAudit starts the audit only when the ledger has the receipts of n new events. An earlier audit would add
// entries of its own for those rows.
func (s *scene) deliverBeforeAudit(n int) {
	s.t.Helper()
	s.stop()
	s.deliver(n, noAudit)
	s.stop()
	s.run(auditOften)
}

// awaitEntries waits until the ledger has entries for n events. An event can have two, if its receipt was written so
// late that the audit or a second attempt has recorded it, too.
func (s *scene) awaitEntries(n int) {
	s.t.Helper()
	s.await(`(SELECT count(DISTINCT substring(entries FROM start FOR $3)) = $2
		FROM relay_state.ledger, generate_series(1, length(entries) - $1 + 1, $1) AS start WHERE id > 0)`,
		ledger.EntryBytes, n, len(stream.Key{})) // an entry begins with its key, and a shorter trailer ends the chunk
}

// eraseLedger makes the next leader sweep from a snapshot.
func (s *scene) eraseLedger() {
	s.stop()
	s.Exec(`DELETE FROM relay_state.ledger; DELETE FROM relay_state.slots WHERE section = 'ledger'`)
}
