package balance

import (
	"cmp"
	"slices"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/rowset"
)

// rank orders the events. The rows of one statement share their order, and with DEFAULT now() their created_at, too.
type rank struct {
	earlier  bool // the row predates the slot
	inferred bool // WAL replay may have lost the row's command: see replayedEvents
	order    rowset.Order
	created  int64
	serial   int64 // the id, if a sequence issues it
	heap     uint32
	block    uint32
	line     uint16
}

// compare orders two ranks, apart from where the rows are stored. The rows that predate the slot come first.
func (t rank) compare(u rank) int {
	byCommit := t.order.Compare(u.order)
	byColumns := cmp.Or(cmp.Compare(t.created, u.created), cmp.Compare(t.serial, u.serial))
	switch {
	case t.earlier && u.earlier: // a polling job updates the rows that it leases or retries, which hides their commits
		return cmp.Or(byColumns, byCommit)
	case t.earlier:
		return -1
	case u.earlier:
		return 1
	}
	return cmp.Or(byCommit, byColumns)
}

func (t rank) samePage(u rank) bool { return t.heap == u.heap && t.block == u.block }

func byRank(a, b event) int {
	t, u := a.rank, b.rank
	return cmp.Or(t.compare(u), cmp.Compare(t.heap, u.heap), cmp.Compare(t.block, u.block), cmp.Compare(t.line, u.line))
}

// guessed reports whether the order of some events is a guess.
func guessed(events *extsort.Sorter[event]) (bool, error) {
	sorted := events.Sorted()
	for sorted.Peek() != nil {
		t := sorted.Pop().rank
		next := sorted.Peek()
		if next != nil && !t.evidentlyBefore(next.rank) {
			return true, nil
		}
	}
	return false, sorted.Err()
}

// evidentlyBefore reports whether the rows show that t belongs before next, which follows it in the order of sending.
// A small row can go to an earlier page than its predecessor, so the order of pages shows nothing. The lines of a page
// follow the inserts, unless vacuum has freed one between them.
func (t rank) evidentlyBefore(next rank) bool {
	lacksCommand := t.order.SameTransaction(next.order) && (t.inferred || next.inferred)
	if !lacksCommand {
		return t.compare(next) < 0 || t.samePage(next)
	}
	// Each sign can mislead, so one must be for this order, and none against it.
	signs := []int{cmp.Compare(t.created, next.created), cmp.Compare(t.serial, next.serial)}
	if t.samePage(next) {
		signs = append(signs, cmp.Compare(t.line, next.line))
	}
	return slices.Contains(signs, -1) && !slices.Contains(signs, 1)
}
