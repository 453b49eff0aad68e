package retention

import (
	"bytes"
	"cmp"
	"context"

	"github.com/relay/relay/internal/evidence/extsort"
	"github.com/relay/relay/internal/evidence/reconcile"
)

// eachDeletable passes every verdict to count, and those rows to visit that are settled and share their id with no
// unsettled row. If the settled row were deleted, the unsettled one would look like an updated version of it, and
// inherit its receipt. So the weakest verdict on an id decides for all its rows, and visit gets a row as Unproved if
// any row with its id is.
func eachDeletable(ctx context.Context, c *reconcile.Comparison, count, visit func(reconcile.Verdict)) error {
	shared := extsort.New(byIDWeakestFirst, false)
	defer shared.Close()
	err := c.Each(ctx, func(v reconcile.Verdict) {
		count(v)
		if v.Shared {
			shared.Add(v)
		} else if v.Kind.Settled() {
			visit(v)
		}
	})
	if err != nil {
		return err
	}
	sorted := shared.Sorted()
	for sorted.Peek() != nil {
		weakest := *sorted.Peek()
		for sorted.Peek() != nil && sorted.Peek().Key == weakest.Key {
			v := sorted.Pop()
			// A row with OnlySameID was not selected. Its verdict can keep the others, but it is not deleted itself.
			if weakest.Kind.Settled() && !v.OnlySameID {
				v.Unproved = weakest.Unproved
				visit(v)
			}
		}
	}
	return sorted.Err()
}

// byIDWeakestFirst orders verdicts by id, and those on one id as unsettled, unproved, proved.
func byIDWeakestFirst(a, b reconcile.Verdict) int {
	rank := func(v reconcile.Verdict) int {
		switch {
		case !v.Kind.Settled():
			return 0
		case v.Unproved:
			return 1
		}
		return 2
	}
	return cmp.Or(bytes.Compare(a.Key[:], b.Key[:]), rank(a)-rank(b))
}
