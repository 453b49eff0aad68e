package ledger

import (
	"maps"
	"math"
	"slices"
)

// Bitmap is a set of sequences that stays small where another publisher's alternate with them. The zero value is empty.
type Bitmap struct{ words map[uint64]uint64 }

// Add adds a sequence, and reports whether it was there.
func (b *Bitmap) Add(sequence uint64) (had bool) {
	if b.words == nil {
		b.words = map[uint64]uint64{}
	}
	word, bit := b.words[sequence/64], uint64(1)<<(sequence%64)
	b.words[sequence/64] = word | bit
	return word&bit != 0
}

// Has reports whether the set has a sequence.
func (b *Bitmap) Has(sequence uint64) bool { return b.words[sequence/64]>>(sequence%64)&1 == 1 }

// mostRanges bounds what AddTo builds. A sequence that it omits only counts as unaccounted for.
const mostRanges = 1 << 19

// AddTo adds the sequences to ranges.
func (b *Bitmap) AddTo(ranges *Ranges) {
	for _, at := range slices.Sorted(maps.Keys(b.words)) {
		word := b.words[at]
		if word == math.MaxUint64 {
			ranges.Add(Range{at * 64, at*64 + 63})
			continue
		}
		for sequence := at * 64; word != 0 && len(*ranges) < mostRanges; sequence, word = sequence+1, word>>1 {
			if word&1 == 1 {
				ranges.Add(Range{sequence, sequence})
			}
		}
	}
}
