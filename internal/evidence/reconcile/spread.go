package reconcile

import (
	"maps"
	"slices"

	"github.com/relay/relay/internal/evidence/ledger"
)

// spread collects sequences to read, as a few ranges. One range around all of them would make an old row beside new
// ones cost the whole stream between them, and a range for each would cost a request each.
type spread map[uint64]ledger.Range // by stretch

// stretch is a number of sequences that are read in about the time that it takes to begin a scan.
const stretch = 4096

func (s spread) add(sequence uint64) { s[sequence/stretch] = s[sequence/stretch].With(sequence) }

// addTo adds a range for each run of stretches that have a sequence. The range of a stretch is extended to the first
// sequence of the next one, so that the two merge.
func (s spread) addTo(ranges *ledger.Ranges) {
	for _, i := range slices.Sorted(maps.Keys(s)) {
		r := s[i]
		if next, has := s[i+1]; has {
			r.Last = next.First
		}
		ranges.Add(r)
	}
}
