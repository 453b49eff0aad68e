package ledger

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestBitmapAgreesWithASet(t *testing.T) {
	const most = 12 * pageSequences
	for seed := range uint64(30) {
		random := rand.New(rand.NewPCG(seed, 0))
		var bits Bitmap
		var set [2 * most]bool
		for range 8 {
			first, step := 1+random.IntN(most), 1+random.IntN(2)
			for s, end := first, first+random.IntN(4*pageSequences); s < end; s += step {
				if had := bits.Add(uint64(s)); had != set[s] {
					t.Fatalf("seed %d: had %d: %t", seed, s, had)
				}
				set[s] = true
			}
		}
		var got, want Ranges
		for s, has := range set {
			if bits.Has(uint64(s)) != has {
				t.Fatalf("seed %d: has %d: %t", seed, s, !has)
			}
			if has {
				want.Add(Range{uint64(s), uint64(s)})
			}
		}
		if bits.AddTo(&got); !slices.Equal(got, want) {
			t.Fatalf("seed %d: %v, want %v", seed, got, want)
		}
	}
}

// The ledger is read newest chunk first, and a chunk ends anywhere in a page.
func TestBitmapDoesNotGrowWithConsecutiveSequences(t *testing.T) {
	const chunks, entries = 300, 3000
	var bits Bitmap
	for chunk := range uint64(chunks) {
		for i := range uint64(entries) {
			bits.Add((chunks-1-chunk)*entries + i + 1)
		}
		if len(bits.partial) > 2 || len(bits.full) > 1 {
			t.Fatalf("%d pages and %d ranges after %d chunks", len(bits.partial), len(bits.full), chunk+1)
		}
	}
}
