package ledger

import (
	"slices"
	"sort"
)

// Range is the stream sequences from First to Last. It is empty if Last is 0 or below First.
type Range struct {
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

// Empty reports whether the range has no sequence.
func (r Range) Empty() bool { return r.Last == 0 || r.Last < r.First }

// Has reports whether the range has a sequence.
func (r Range) Has(sequence uint64) bool {
	return !r.Empty() && r.First <= sequence && sequence <= r.Last
}

// With returns the smallest range that also has the sequence.
func (r Range) With(sequence uint64) Range {
	if r.Empty() {
		return Range{sequence, sequence}
	}
	return Range{min(r.First, sequence), max(r.Last, sequence)}
}

// Ranges is a set of sequences, as ascending ranges that do not touch.
type Ranges []Range

// Add adds a range, and merges it with those that it overlaps or touches: adding 4-6 to 1-3 and 7-9 leaves 1-9.
func (s *Ranges) Add(r Range) {
	if r.Empty() {
		return
	}
	from := sort.Search(len(*s), func(i int) bool { return (*s)[i].Last+1 >= r.First })
	to := from
	for ; to < len(*s) && (*s)[to].First <= r.Last+1; to++ {
		r = r.With((*s)[to].First).With((*s)[to].Last)
	}
	*s = slices.Replace(*s, from, to, r)
}

// Has reports whether the set has a sequence.
func (s Ranges) Has(sequence uint64) bool { return !s.around(sequence).Empty() }

// Lacks returns the smallest range around the sequences of r that the set does not have.
//
// It trims only the ends of r. If the set has 1-3 and 6, it lacks 4-9 of 1-9.
func (s Ranges) Lacks(r Range) Range {
	if has := s.around(r.First); !has.Empty() {
		r.First = has.Last + 1
	}
	if has := s.around(r.Last); !has.Empty() {
		r.Last = has.First - 1
	}
	if r.Empty() {
		return Range{}
	}
	return r
}

// around returns the range that has a sequence, an empty one if there is none.
func (s Ranges) around(sequence uint64) Range {
	i := sort.Search(len(s), func(i int) bool { return s[i].Last >= sequence })
	if i < len(s) && s[i].First <= sequence {
		return s[i]
	}
	return Range{}
}
