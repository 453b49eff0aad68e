package publisher

import (
	"math/bits"

	"github.com/relay/relay/outbox"
)

// window holds the pending events. Each event has an ordinal, from 1 in each session. Events up to stored are stored,
// events up to sent are sent or need not be, events up to read are read. The window is relay's only buffer, so its
// bounds are those of relay's memory (I8).
type window struct {
	entries            []entry // a ring: an event with an ordinal is at entries[ordinal&mask]
	mask               uint64
	stored, sent, read uint64

	bytes    int // of the pending events
	maxBytes int
	max      uint64
}

// entry is one event of the window.
type entry struct {
	event      outbox.Event
	done       bool   // the event is stored already, or is left out: it is not sent
	unchecked  bool   // the event has not been compared with the whole tail: it is not sent yet
	noted      bool   // it is left out if it can never be stored: its row stays in the table
	uncompared bool   // it is done by a duplicate ack whose message was gone
	doubtful   bool   // see Supply.Doubtful
	sequence   uint64 // at which an event that is done was found; 0 if it is left out
	sameIDAt   uint64 // the sequence of a message with the event's id, to be compared before the event is sent; 0: none
}

// open reports whether it is still unknown if the stream has the event.
func (s *entry) open() bool { return s.unchecked || s.sameIDAt != 0 }

func newWindow(events, bytes int) *window {
	size := 1 << bits.Len(uint(events)) // at least one more than the bound: the entry that is being filled
	return &window{entries: make([]entry, size), mask: uint64(size - 1), max: uint64(events), maxBytes: bytes}
}

func (w *window) at(ordinal uint64) *entry { return &w.entries[ordinal&w.mask] }

// full reports whether no further event may be read. The last event may exceed the bound for bytes: its size is unknown
// before it is read.
func (w *window) full() bool { return w.read-w.stored >= w.max || w.bytes >= w.maxBytes }

// next returns the entry to be filled next; admit makes it part of the window.
func (w *window) next() *entry { return w.at(w.read + 1) }

// admit makes the entry that next returned part of the window, and returns it. Its event, and doubtful, were filled in
// before.
func (w *window) admit() *entry {
	w.read++
	s := w.at(w.read)
	s.done = false
	s.unchecked = false
	s.uncompared = false
	s.sameIDAt = 0
	w.bytes += s.event.Size()
	return s
}

// pop takes the oldest event out of the window: it is stored, or need not be.
func (w *window) pop() {
	w.stored++
	s := w.at(w.stored)
	w.bytes -= s.event.Size()
	*s = entry{} // frees the event's bytes
}

// reset empties the window.
func (w *window) reset() {
	clear(w.entries)
	w.stored = 0
	w.sent = 0
	w.read = 0
	w.bytes = 0
}
