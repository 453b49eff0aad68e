package evidence

import (
	"github.com/relay/relay/internal/evidence/ledger"
	"github.com/relay/relay/stream"
	"github.com/relay/relay/test/fixture"
)

// deliverBeforeAudit starts the audit only when the ledger has the receipts of n new events. An earlier audit would add
// entries of its own for those rows.
func deliverBeforeAudit(s *fixture.Scene, n int) {
	s.T.Helper()
	s.Stop()
	s.Deliver(n, fixture.NoAudit)
	s.Stop()
	s.Run(fixture.AuditOften)
}

// awaitEntries waits until the ledger has entries for n events. An event can have two, if its receipt was written so
// late that the audit or a second attempt has recorded it, too.
func awaitEntries(s *fixture.Scene, n int) {
	s.T.Helper()
	s.Await(`(SELECT count(DISTINCT substring(entries FROM start FOR $3)) = $2
		FROM relay_state.ledger, generate_series(1, length(entries) - $1 + 1, $1) AS start WHERE id > 0)`,
		ledger.EntryBytes, n, len(stream.Key{})) // an entry begins with its key, and a shorter trailer ends the chunk
}

// eraseLedger makes the next leader sweep from a snapshot.
func eraseLedger(s *fixture.Scene) {
	s.Stop()
	s.Exec(`DELETE FROM relay_state.ledger; DELETE FROM relay_state.slots WHERE section = 'ledger'`)
}
