package retention

import (
	"time"

	"github.com/relay/relay/internal/evidence/reconcile"
	"github.com/relay/relay/internal/evidence/verdict"
	"github.com/relay/relay/stream"
)

// Memo tells a pass which rows the previous ones had to keep after reading the whole ledger, so that it need not read
// that again. It can only keep a row, never delete one. The zero value is empty. Passes that share a Memo must not
// overlap.
type Memo struct {
	since     time.Time
	kinds     map[rowVersion]verdict.Kind // Pending until the whole ledger has been read for the row
	lastDoubt string                      // why the last unknown row is unknown
}

type rowVersion struct {
	key        stream.Key
	heap, xmin uint32
}

const (
	memoRows = 100_000 // about 4 MB
	// memoAge bounds how long a row stays although evidence for it has appeared where a first look does not find it.
	memoAge = 24 * time.Hour
)

func versionOf(v reconcile.Verdict) rowVersion { return rowVersion{v.Key, v.Heap, v.Xmin} }

// expire empties a memo that is too old.
func (m *Memo) expire(now time.Time) {
	if now.Sub(m.since) > memoAge {
		*m = Memo{since: now, kinds: map[rowVersion]verdict.Kind{}}
	}
}

// recall returns what the whole ledger has said about a row. If that is not known, the memo reserves a place for it.
func (m *Memo) recall(v reconcile.Verdict) (kind verdict.Kind, known bool) {
	kind, listed := m.kinds[versionOf(v)]
	if !listed && len(m.kinds) < memoRows {
		m.kinds[versionOf(v)] = verdict.Pending
	}
	return kind, listed && kind != verdict.Pending
}

// learn remembers a verdict that no unread evidence can change, so that later passes need not read the whole ledger for
// its row. It does so only for an unsettled row for which recall has reserved a place, and forgets a settled row. For
// any unknown row that is not parked, it also keeps the reason in m.lastDoubt.
func (m *Memo) learn(c *reconcile.Comparison, v reconcile.Verdict) {
	if v.Kind == verdict.Unknown && !v.Parked {
		m.lastDoubt = c.Doubt(v.Rule)
	}
	if _, listed := m.kinds[versionOf(v)]; listed && !v.Kind.Settled() {
		m.kinds[versionOf(v)] = v.Kind
	} else {
		delete(m.kinds, versionOf(v))
	}
}
