package audit

import "github.com/relay/relay/internal/evidence/ledger"

// LastRollback returns the last rollback that relay_state has, as of the last check, also if the audit is off. It is
// nil unless this relay leads and has read the ledger.
func (a *Auditor) LastRollback() *ledger.Rollback {
	if s := a.Relay.Status(); !s.Leading() {
		return nil
	}
	return a.rollback.Load()
}
