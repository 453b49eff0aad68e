package inboxrow

import (
	"time"

	"github.com/relay/relay/internal/text/wildcard"
)

// FilterPendingKey is in the metadata of a JetStream consumer that Serve has created without its filter, until Serve
// sets the filter. That step takes no subject from the service.
const FilterPendingKey = "relay.filter_pending"

// Narrowing is a change that has taken subjects out of a consumer's filter. Its zero value stands for none.
type Narrowing struct {
	At       time.Time // when the narrow filter was first seen
	Subjects []string  // of the former filter, which the narrow one does not cover
}

// LastNarrowing returns the last narrowing in a history's filters. It ignores one across a gap: the copy in the
// metadata keeps a subject that was removed long ago, so each move of the stream would seem to remove it again.
func LastNarrowing(filters []Filter) Narrowing {
	for i := len(filters) - 1; i > 0; i-- {
		removed := wildcard.Uncovered(filters[i-1].Subjects, filters[i].Subjects)
		if len(removed) > 0 && !filters[i].AfterGap {
			return Narrowing{At: filters[i].First.At, Subjects: removed}
		}
	}
	return Narrowing{}
}

// Later returns the later of two narrowings.
func (n Narrowing) Later(other Narrowing) Narrowing {
	if other.At.After(n.At) {
		return other
	}
	return n
}
