package pump

import (
	"github.com/jackc/pglogrepl"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
)

// orderWatch notices a transaction that inserts an aggregate's rows against their created_at, as an ORM does that sorts
// its inserts by a random key. Only the leader can see that: later updates erase the order of the inserts from the table.
type orderWatch struct {
	last  rowGroup // of the previous row
	stamp int64    // its created_at
	found bool     // a contradiction; one is enough for a process
}

// rowGroup is the same for rows whose order matters, and whose times are comparable.
type rowGroup struct {
	commit    pglogrepl.LSN
	table     *outbox.Table
	aggregate string
}

// contradicts takes the next row, and reports whether it is the first to be older than the row before it in its group.
// created is 0 if the row has no created_at.
func (w *orderWatch) contradicts(group rowGroup, created int64) bool {
	if w.found {
		return false
	}
	follows := group.aggregate != "" && group == w.last
	w.found = follows && created != 0 && created < w.stamp
	w.last = group
	w.stamp = created
	return w.found
}

// watchOrder warns if an event contradicts the order of the inserts. A backdated created_at does that too, so no alert
// follows.
func (l *leader) watchOrder(ev *outbox.Event) {
	if !l.order.contradicts(rowGroup{ev.Position.CommitLSN, ev.Table, ev.AggregateID}, ev.CreatedAt()) {
		return
	}
	l.log.Warn("a transaction has inserted an aggregate's rows against their created_at, and relay keeps the order of the inserts",
		"code", finding.OrderBroken, "event_id", ev.ID, "aggregate_id", ev.AggregateID,
		"fix", "if an ORM sorts the inserts, insert each event by itself, or use keys that rise strictly")
}
