package app

import (
	"cmp"

	"github.com/relay/relay/internal/consumer/effects"
	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/stream"
)

// transactions remembers for each stream sequence whether its event was committed or rolled back. verify learns that
// from the outbox, in no order, and needs it in the stream's order when it compares the consumers, so an external sort
// lies between. It belongs to one goroutine, and must be closed.
type transactions struct {
	sorter *extsort.Sorter[transactionAt]
	cursor *extsort.Cursor[transactionAt] // nil before the first question
}

type transactionAt struct {
	sequence    uint64
	transaction effects.Transaction
}

func newTransactions() *transactions {
	bySequence := func(a, b transactionAt) int { return cmp.Compare(a.sequence, b.sequence) }
	return &transactions{sorter: extsort.New(bySequence, false)}
}

func (t *transactions) add(sequence uint64, rolledBack bool) {
	found := transactionAt{sequence, effects.Committed}
	if rolledBack {
		found.transaction = effects.Undone
	}
	t.sorter.Add(found)
}

// of returns whether a message's transaction was committed or rolled back, as add was told for its sequence, or
// NotFound. Call it after the last add, and in the stream's order: it consumes the sorted entries up to the message's.
// A failure of the sort also gives NotFound, so the caller must check t.err() afterwards.
func (t *transactions) of(m *stream.Message) effects.Transaction {
	if t.cursor == nil {
		t.cursor = t.sorter.Sorted()
	}
	for next := t.cursor.Peek(); next != nil && next.sequence <= m.Sequence; next = t.cursor.Peek() {
		if found := t.cursor.Pop(); found.sequence == m.Sequence {
			return found.transaction
		}
	}
	return effects.NotFound
}

func (t *transactions) err() error {
	if t.cursor == nil {
		return nil
	}
	return t.cursor.Err()
}

func (t *transactions) close() { t.sorter.Close() }
