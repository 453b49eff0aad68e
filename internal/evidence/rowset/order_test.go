package rowset

import (
	"cmp"
	"math"
	"slices"
	"testing"

	"github.com/relay/relay/outbox"
)

// A repair sends rows in this order. Each list is in the order of the commits.
func TestOrderIsThatOfTheCommits(t *testing.T) {
	t.Parallel()
	for name, list := range map[string][]Order{
		"an older transaction commits later": {{Committed: 1, Age: 1, Command: 5}, {Committed: 2, Age: 9}},
		"subtransactions of one transaction": {
			{Committed: 1, Age: 9}, {Committed: 1, Age: 8, Command: 1}, {Committed: 1, Age: 9, Command: 2},
		},
		"without commit times":       {{Age: 9, Command: 1}, {Age: 9, Command: 2}, {Age: 8}},
		"before commit times are on": {{Age: 1}, {Committed: 1, Age: 9}},
	} {
		for i, a := range list {
			for j, b := range list {
				if got := a.Compare(b); got != cmp.Compare(i, j) {
					t.Errorf("%s: %+v compares with %+v as %d", name, a, b, got)
				}
			}
		}
	}
}

// Rows of several tables, whose ids, times and places all run against their commits, are fetched with their order.
func TestFetchedRowsSortByTheirCommits(t *testing.T) {
	t.Parallel()
	o := newThreeOutboxes(t)
	insert := func(heap, payload string) string {
		return `INSERT INTO ` + heap + ` VALUES (gen_random_uuid(), 'a', '` + payload + `');`
	}
	o.exec(insert("late", "1") + insert("child", "2") + insert("plain", "3"))
	o.exec(insert("parent", "4") + insert("plain", "5"))
	o.read(Query{Consistent: true}, func(s *Set) {
		rows := o.rows(s)
		slices.SortFunc(rows, ByLocation)
		var got []string
		orders := map[string]Order{}
		o.must(s.Fetch(t.Context(), rows, func(_ int, order Order, ev *outbox.Event) error {
			got = append(got, string(ev.Payload))
			orders[string(ev.Payload)] = order
			return nil
		}))
		slices.SortStableFunc(got, func(a, b string) int { return orders[a].Compare(orders[b]) })
		if want := []string{"1", "2", "3", "4", "5"}; !slices.Equal(got, want) {
			t.Errorf("the order is %q, want %q", got, want)
		}
	})
}

// A row counts as older than a table's publication only if it is, also across a wraparound of the transaction ids.
func TestOlderAcrossAWraparound(t *testing.T) {
	t.Parallel()
	const frozen, beforeWrap = 2, math.MaxUint32 - 5
	s := Set{nextXID: 100}
	for _, c := range []struct {
		xid, than uint32
		older     bool
	}{
		{49, 50, true},
		{50, 50, false},
		{51, 50, false},
		{beforeWrap, 50, true},
		{50, beforeWrap, false},
		{frozen, beforeWrap, true},
		{50, 200, true}, // than has begun after the rows were read
		{beforeWrap, 0, false},
	} {
		if got := s.Older(c.xid, c.than); got != c.older {
			t.Errorf("%d is older than %d: %t", c.xid, c.than, got)
		}
	}
}
