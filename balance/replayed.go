package balance

import (
	"cmp"
	"math"
	"time"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/rowset"
	"github.com/relay/relay/slot"
)

// replayedUntil returns the latest commit time, in Unix microseconds, of a row that the server may have got by WAL
// replay. That includes all rows from before its start, because a restart forgets an earlier recovery.
func replayedUntil(s slot.State) int64 {
	// A transaction can read the clock after another one, and still write its commit record first.
	const margin = time.Minute
	switch {
	case s.ReplayedAt != nil: // it was promoted
		return max(s.Started.UnixMicro(), s.ReplayedAt.Add(margin).UnixMicro())
	case s.RecoveredLSN != nil: // crash recovery reports no time, and the crash of a backend does not renew Started
		return math.MaxInt64
	case s.Timeline == "": // Aurora reports nothing about recovery
		return math.MaxInt64
	}
	return s.Started.UnixMicro()
}

// mayBeReplayed reports whether a row may have been committed by the time until. Without a commit time it goes by
// created_at, unless that lacks a time zone.
func (t rank) mayBeReplayed(until int64, zoneless bool) bool {
	if t.order.Committed != 0 {
		return t.order.Committed <= until
	}
	return zoneless || t.created <= until
}

// replayedEvents restores the order within the transactions that PostgreSQL may have replayed.
//
// The WAL record of an insert has no command id, so replay sets cmin to 0. Only the rows in a full-page image, and
// those that were on disk already, keep theirs. The commands of six inserts can thus be 0, 1, 2, 0, 4, 0. The rows that
// have a command stay in its order, and the others are placed between them, as far as their columns and positions
// allow.
type replayedEvents struct {
	keep    func(event)            // gets each event once its command is settled
	known   *extsort.Sorter[event] // their command is not 0
	unknown *extsort.Sorter[event]
}

func newReplayedEvents(keep func(event)) replayedEvents {
	return replayedEvents{keep: keep, known: extsort.New(byRank, false), unknown: extsort.New(byRank, false)}
}

func (r replayedEvents) add(e event) {
	switch {
	case e.rank.earlier: // the rows from before the slot are sorted by their columns, and not by transaction
		r.keep(e)
	case e.rank.order.Command == 0:
		r.unknown.Add(e)
	default:
		r.known.Add(e)
		r.keep(e)
	}
}

// inferCommands passes the events without a command to keep, and then closes r. Each gets the command of the last known
// event that seems to have been inserted before it, and so ranks as a further row of that statement. If the columns of
// a transaction's known events contradict their commands, its other events keep the command 0, and so go first.
func (r replayedEvents) inferCommands() error {
	defer r.close()
	unknown := r.unknown.Sorted()
	known := r.known.Sorted()
	ahead := r.known.Sorted() // reads each transaction before known does
	for unknown.Peek() != nil {
		transaction := unknown.Peek().rank.order
		skipTo(ahead, transaction)
		skipTo(known, transaction)
		trustsColumns := columnsFollowCommands(ahead, transaction)
		var command int32
		for first := true; isAt(unknown, transaction); first = false {
			e := unknown.Pop()
			alone := first && !isAt(unknown, transaction)
			for trustsColumns && isAt(known, transaction) && insertedBefore(known.Peek().rank, e.rank, alone) {
				command = known.Pop().rank.order.Command
			}
			e.rank.order.Command = command
			e.rank.inferred = true
			r.keep(e)
		}
	}
	return cmp.Or(unknown.Err(), known.Err(), ahead.Err())
}

func (r replayedEvents) close() {
	r.known.Close()
	r.unknown.Close()
}

// skipTo passes the events that were committed before a transaction, whose command must be 0.
func skipTo(events *extsort.Cursor[event], transaction rowset.Order) {
	for events.Peek() != nil && events.Peek().rank.order.Compare(transaction) < 0 {
		events.Pop()
	}
}

// isAt reports whether the next event is of a transaction.
func isAt(events *extsort.Cursor[event], transaction rowset.Order) bool {
	return events.Peek() != nil && events.Peek().rank.order.SameTransaction(transaction)
}

// columnsFollowCommands reads the known events of a transaction, and reports whether their columns have the order of
// their commands. If not, the application sets the columns, and they cannot place the other events.
func columnsFollowCommands(known *extsort.Cursor[event], transaction rowset.Order) bool {
	for isAt(known, transaction) {
		t := known.Pop().rank
		if isAt(known, transaction) && byInsertColumns(t, known.Peek().rank) > 0 {
			return false
		}
	}
	return true
}

// byInsertColumns orders two rows of one transaction. A session draws serial ids in order, whatever their created_at.
// The rows without a command are still ordered among themselves by created_at first: see rank.compare.
func byInsertColumns(t, u rank) int {
	return cmp.Or(cmp.Compare(t.serial, u.serial), cmp.Compare(t.created, u.created))
}

// insertedBefore reports whether a row with a command goes before a row of its transaction without one. alone
// means that the transaction has no other row without a command.
func insertedBefore(known, unknown rank, alone bool) bool {
	if byColumns := byInsertColumns(known, unknown); byColumns != 0 {
		return byColumns < 0
	}
	// Such a row is probably the transaction's first write, and was never replayed. The order of pages cannot refute
	// that, because a smaller row that follows can fill the end of an earlier page.
	if alone && !known.samePage(unknown) {
		return false
	}
	// A table mostly fills its pages in order. Nothing orders two tables, so there 0 is taken to be the first command.
	byPosition := cmp.Or(cmp.Compare(known.block, unknown.block), cmp.Compare(known.line, unknown.line))
	return known.heap == unknown.heap && byPosition < 0
}
