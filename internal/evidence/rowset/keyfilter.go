package rowset

import (
	"hash/maphash"

	"github.com/relay/relay/stream"
)

// keyFilter is a Bloom filter that spares sorting the evidence of rows that were not selected. The zero value has every
// key.
type keyFilter struct {
	seed  maphash.Seed
	words []uint64
}

func newKeyFilter() keyFilter { return keyFilter{maphash.MakeSeed(), make([]uint64, 1<<17)} }

// locate returns the word of a key, and the mask of its bits in that word. The upper half of one hash chooses the word,
// and three groups of six bits from the lower half each choose a bit.
func (f keyFilter) locate(k stream.Key) (word *uint64, bits uint64) {
	h := maphash.Bytes(f.seed, k[:])
	return &f.words[h>>32%uint64(len(f.words))], 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63)
}

func (f keyFilter) add(k stream.Key) {
	if f.words != nil {
		word, bits := f.locate(k)
		*word |= bits
	}
}

func (f keyFilter) mayHave(k stream.Key) bool {
	if f.words == nil {
		return true
	}
	word, bits := f.locate(k)
	return *word&bits == bits
}
