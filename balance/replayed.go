package balance

import (
	"cmp"
	"math"
	"time"

	"github.com/relay/relay/internal/evidence/extsort"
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

// mayBeReplayed reports whether a row may be no younger than until. Without a commit time it goes by created_at, unless
// that lacks a time zone.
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
// have a command stay in its order, and the others are placed between them.
type replayedEvents struct {
	known   *extsort.Sorter[event] // their command is not 0
	unknown *extsort.Sorter[event]
}

func newReplayedEvents() replayedEvents {
	return replayedEvents{known: extsort.New(byRank, false), unknown: extsort.New(byRank, false)}
}

func (r replayedEvents) add(e event) {
	if e.rank.order.Command == 0 {
		r.unknown.Add(e)
		return
	}
	r.known.Add(e)
}

// drain passes all events to keep, and frees their memory and files. An event without a command gets that of the last
// known event which its transaction has inserted before it, and so ranks as a further row of that statement.
func (r replayedEvents) drain(keep func(event)) error {
	defer r.close()
	known := r.known.Sorted()
	unknown := r.unknown.Sorted()
	var last event // of the known ones
	for unknown.Peek() != nil {
		e := unknown.Pop()
		for known.Peek() != nil && precedes(known.Peek().rank, e.rank) {
			last = known.Pop()
			keep(last)
		}
		if last.rank.order.SameTransaction(e.rank.order) {
			e.rank.order.Command = last.rank.order.Command
		}
		e.rank.inferred = true
		keep(e)
	}
	for known.Peek() != nil {
		keep(known.Pop())
	}
	return cmp.Or(known.Err(), unknown.Err())
}

func (r replayedEvents) close() {
	r.known.Close()
	r.unknown.Close()
}

// precedes reports whether a row with a command goes before a row without one.
func precedes(known, unknown rank) bool {
	byColumns := known.compareColumns(unknown)
	switch {
	case !known.order.SameTransaction(unknown.order):
		return known.order.Compare(unknown.order) < 0
	case known.samePage(unknown):
		return known.line < unknown.line
	case byColumns != 0:
		return byColumns < 0
	}
	// This is a guess. A table mostly fills its pages in order; between tables, 0 is taken to be the first command.
	return known.heap == unknown.heap && known.block < unknown.block
}
