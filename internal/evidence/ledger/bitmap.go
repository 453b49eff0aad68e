package ledger

import (
	"maps"
	"math"
	"slices"
)

// Bitmap is a set of sequences. Consecutive ones take the space of one range, however many they are, and those that
// alternate with another publisher's take about a bit each. The zero value is empty.
type Bitmap struct {
	// The sequences are divided into pages of pageSequences. A page is in partial, under its first sequence, while it
	// has only some of them. Add moves it to full with the last one.
	full    Ranges
	partial map[uint64]*page
}

const pageSequences = 1024

type page struct {
	words [pageSequences / 64]uint64
	count int
}

// Add adds a sequence, and reports whether it was there.
func (b *Bitmap) Add(sequence uint64) (had bool) {
	if b.Has(sequence) {
		return true
	}
	at := sequence % pageSequences
	first := sequence - at
	p := b.partial[first]
	if p == nil {
		if b.partial == nil {
			b.partial = map[uint64]*page{}
		}
		p = &page{}
		b.partial[first] = p
	}
	p.words[at/64] |= 1 << (at % 64)
	p.count++
	if p.count == pageSequences {
		delete(b.partial, first)
		b.full.Add(Range{first, first + pageSequences - 1})
	}
	return false
}

// Has reports whether the set has a sequence.
func (b *Bitmap) Has(sequence uint64) bool {
	at := sequence % pageSequences
	if p := b.partial[sequence-at]; p != nil {
		return p.words[at/64]>>(at%64)&1 == 1
	}
	return b.full.Has(sequence)
}

// mostRanges bounds what AddTo builds. A sequence that it omits only counts as unaccounted for.
const mostRanges = 1 << 19

// AddTo adds the bitmap's sequences to ranges. It interleaves the full and the partial pages in ascending order,
// because an addition at the end moves no other range.
func (b *Bitmap) AddTo(ranges *Ranges) {
	full := b.full
	for _, first := range slices.Sorted(maps.Keys(b.partial)) {
		for ; len(full) > 0 && full[0].First < first; full = full[1:] {
			ranges.Add(full[0])
		}
		for i, word := range b.partial[first].words {
			ranges.addWord(first+64*uint64(i), word)
		}
	}
	for _, r := range full {
		ranges.Add(r)
	}
}

// addWord adds the sequence first+i for each bit i that is set in word. Once there are mostRanges, it adds only a word
// that has all its bits set.
func (s *Ranges) addWord(first, word uint64) {
	if word == math.MaxUint64 {
		s.Add(Range{first, first + 63})
		return
	}
	for sequence := first; word != 0 && len(*s) < mostRanges; sequence, word = sequence+1, word>>1 {
		if word&1 == 1 {
			s.Add(Range{sequence, sequence})
		}
	}
}
