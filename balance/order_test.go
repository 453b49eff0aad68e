package balance

import (
	"slices"
	"testing"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/rowset"
)

// In each case one criterion puts the first event before the second, and all lesser ones say the opposite.
func TestOrderOfSending(t *testing.T) {
	t.Parallel()
	at := func(committed int64) rowset.Order { return rowset.Order{Committed: committed} }
	for criterion, c := range map[string]struct{ first, second rank }{
		"a row from before the slot": {rank{earlier: true, order: at(2), created: 2}, rank{order: at(1), created: 1}},
		"the commit":                 {rank{order: at(1), created: 2, serial: 2, heap: 2}, rank{order: at(2)}},
		"created_at":                 {rank{created: 1, serial: 2, heap: 2}, rank{created: 2}},
		"a serial id":                {rank{serial: 1, heap: 2}, rank{serial: 2}},
		"the partition":              {rank{heap: 1, block: 2, line: 2}, rank{heap: 2}},
		"the page":                   {rank{block: 1, line: 2}, rank{block: 2}},
		"the line":                   {rank{line: 1}, rank{line: 2}},
		"created_at before the slot": {
			rank{earlier: true, created: 1, serial: 2, order: at(2)}, rank{earlier: true, created: 2, order: at(1)},
		},
		"a serial id before the slot": {
			rank{earlier: true, serial: 1, order: at(2)}, rank{earlier: true, serial: 2, order: at(1)},
		},
		"the commit before the slot": {rank{earlier: true, order: at(1), heap: 2}, rank{earlier: true, order: at(2)}},
	} {
		first := event{rank: c.first}
		second := event{rank: c.second}
		if byRank(first, second) >= 0 || byRank(second, first) <= 0 {
			t.Errorf("%s does not decide the order", criterion)
		}
	}
}

// Updates have reversed the rows of two aggregates, which have the same numbers.
func TestEachAggregateIsSentByItsNumbersInItsOwnPlaces(t *testing.T) {
	t.Parallel()
	ch := chooser{
		chosen:   &outgoing{events: extsort.New(byRank, false)},
		ranked:   extsort.New(byAggregateAndRank, false),
		numbered: extsort.New(byAggregateAndNumber, false),
	}
	defer ch.chosen.events.Close()
	defer ch.ranked.Close()
	defer ch.numbered.Close()
	type numbered struct {
		aggregate uint64
		number    int64
	}
	for place, n := range []numbered{{2, 2}, {1, 3}, {1, 2}, {2, 1}, {1, 1}} {
		e := event{aggregate: n.aggregate, number: n.number, rank: rank{created: int64(place)}}
		ch.ranked.Add(e)
		ch.numbered.Add(e)
	}
	if err := ch.rankByNumbers(); err != nil {
		t.Fatal(err)
	}
	var got []numbered
	for sorted := ch.chosen.events.Sorted(); sorted.Peek() != nil; {
		e := sorted.Pop()
		got = append(got, numbered{e.aggregate, e.number})
	}
	if want := []numbered{{2, 1}, {1, 1}, {1, 2}, {2, 2}, {1, 3}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
