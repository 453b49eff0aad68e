package rowset

import (
	"math/rand/v2"
	"testing"
)

// Whatever edges the tables give, even those outside the rest, a walk ends and has each time in exactly one slice.
func TestSlicesPartitionAWalk(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2)) //nolint:gosec // seeded
	times := []int64{Earliest, -3, -1, 0, 1, 2, 3, 7, Latest}
	for round := range 200 {
		w, found, nulls := Walk{Rest: AllRows(), NewestFirst: round%2 == 0}, map[int64]int{}, 0
		for steps := 0; !w.Done(); steps++ {
			if steps > len(times) {
				t.Fatalf("round %d: the walk does not end: %+v", round, w)
			}
			var slice Slice
			if slice, w.Rest = w.cut(times[random.IntN(len(times))]); slice.Null {
				nulls++
			}
			for _, at := range times {
				if slice.From <= at && at <= slice.To {
					found[at]++
				}
			}
		}
		for _, at := range times {
			if found[at] != 1 || nulls != 1 {
				t.Fatalf("round %d: %d is in %d slices, and NULL in %d", round, at, found[at], nulls)
			}
		}
	}
}
