package checkpoint

import (
	"fmt"

	"github.com/jackc/pglogrepl"
)

// Watermark maps stored events to the LSN that may be confirmed. Events have the ordinals 1, 2, 3, ... in the order in
// which they are read, and are pending until they are stored. Each transaction with pending events has one mark, which
// bounds the memory. A Watermark is owned by one goroutine.
//
// The relay may die after any call, so every method leaves Low true.
type Watermark struct {
	// low is I1: at most the end LSN of the last transaction all of whose events, and those of all transactions before
	// it, are stored. It never goes down.
	low    pglogrepl.LSN
	read   uint64 // ordinal of the last event read
	stored uint64 // events 1..stored are stored
	open   bool   // a transaction has begun and not ended

	marks []mark // of transactions that end above stored, in order
	first int    // marks[first:] are in use
}

type mark struct {
	ordinal uint64 // of the transaction's last event
	end     pglogrepl.LSN
}

// New returns the watermark of a session whose slot has this confirmed LSN.
func New(confirmed pglogrepl.LSN) *Watermark { return &Watermark{low: confirmed} }

// Low returns the highest LSN that may be confirmed (I1).
func (w *Watermark) Low() pglogrepl.LSN { return w.low }

// Settled reports whether no event is pending.
func (w *Watermark) Settled() bool { return w.stored == w.read }

// Begin notes that a transaction begins.
func (w *Watermark) Begin() {
	if w.open {
		panic("I1: a transaction begins inside another")
	}
	w.open = true
}

// Event notes that the next event of the open transaction was read.
func (w *Watermark) Event() {
	if !w.open {
		panic("I1: an event outside a transaction")
	}
	w.read++
}

// Commit notes that the open transaction ends at this LSN: the end of its commit record. The record's start would bring
// the transaction back.
func (w *Watermark) Commit(end pglogrepl.LSN) {
	if !w.open {
		panic("I1: a commit outside a transaction")
	}
	w.open = false
	w.mark(end)
}

// Keepalive notes the WAL end of a keepalive message. It counts only if no event is pending and no transaction is open
// (I3): then the server has nothing for us before that LSN. So an outbox at rest does not hold the WAL of its busy
// neighbours.
func (w *Watermark) Keepalive(walEnd pglogrepl.LSN) {
	if !w.open && w.Settled() {
		w.mark(walEnd)
	}
}

// Stored notes that events 1..n are stored, and raises Low to the end of the last transaction that has no event after
// n. w.marks[w.first:] are the transactions that still wait, in order. n never goes down and never passes what was
// read.
func (w *Watermark) Stored(n uint64) {
	if n < w.stored || n > w.read {
		panic(fmt.Sprintf("I1: stored %d of %d read, after %d", n, w.read, w.stored))
	}
	w.stored = n
	for w.first < len(w.marks) && w.marks[w.first].ordinal <= n {
		w.low = max(w.low, w.marks[w.first].end)
		w.first++
	}
	if w.first == len(w.marks) {
		w.marks = w.marks[:0]
		w.first = 0
	}
}

// Merge bounds the marks while Stored stays behind for long. The transactions that end with the events up to n become
// one, so Low passes none of them before the last.
func (w *Watermark) Merge(n uint64) {
	for w.first+1 < len(w.marks) && w.marks[w.first+1].ordinal <= n {
		w.first++
	}
}

// mark lets Low rise to end, the end of a transaction or a keepalive's LSN, once all events read so far are stored: now
// if none is pending, and otherwise by a mark, which Stored applies. w.marks[w.first:] are the marks in use.
func (w *Watermark) mark(end pglogrepl.LSN) {
	switch last := len(w.marks) - 1; {
	case w.Settled():
		w.low = max(w.low, end)
	case last >= w.first && w.marks[last].ordinal == w.read: // no event since the last mark, so that one moves
		w.marks[last].end = max(w.marks[last].end, end)
	default:
		if w.first > len(w.marks)/2 { // reuse the room of stored transactions before asking for more
			w.marks = w.marks[:copy(w.marks, w.marks[w.first:])]
			w.first = 0
		}
		w.marks = append(w.marks, mark{ordinal: w.read, end: end})
	}
}
