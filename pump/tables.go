package pump

import (
	"time"

	"github.com/relay/relay/outbox"
)

// resolve decides about a row of a table that is not in --table. Skipping the row is irreversible, and its table may
// have joined the slot, or become a child of an outbox, just before. So the decision needs an inspection whose snapshot
// sees the row's transaction. Without one, resolve returns outbox.ErrUnresolved, and the row waits for the next check.
//
// A publication with other tables would cause many such waits. There, only a table with the columns of an outbox waits.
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
	l.checkAt = l.checkBeganAt.Add(resolvePace)
}
