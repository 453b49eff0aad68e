package pump

import (
	"time"

	"github.com/relay/relay/outbox"
)

// resolve decides about a row of a table that is not in --table. Skipping it is irreversible, so that takes a catalogue
// snapshot which sees the row's transaction: the table may have joined the slot, or become a child, just before.
// Tables of a wider publication that lack the columns of an outbox do not make the relay wait.
func (l *leader) resolve(source outbox.Source) (outbox.Table, error) {
	state := l.catalogue
	candidate := source.Fits || state.Publication.OtherTables == 0
	if candidate && state.Snapshot != nil && !state.Snapshot.Sees(l.session.XID()) {
		return outbox.Table{}, outbox.ErrUnresolved
	}
	return state.Resolve(l.cfg.Slot, source)
}

// resolvePace is the least time between the starts of two catalogue checks.
const resolvePace = 50 * time.Millisecond

// awaitCatalogue stops reading until the next check of the catalogue has ended, and brings that check forward.
func (l *leader) awaitCatalogue() {
	l.rowAwaitsCheck = true
	l.caughtUp = false
	l.checkAt = l.checkedAt.Add(resolvePace)
}
