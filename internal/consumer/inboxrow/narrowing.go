package inboxrow

import (
	"slices"
	"time"

	"github.com/relay/relay/internal/text/wildcard"
)

// FilterPendingKey is in the metadata of a JetStream consumer that Serve has created without its filter, until Serve
// sets the filter. That step takes no subject from the service.
const FilterPendingKey = "relay.filter_pending"

// timeToWiden is how long a handler may run before its subject is in the filter. With the next confirmation, the
// watcher's round and a scrape, the alert then fires within five minutes.
const timeToWiden = 3 * time.Minute

// Narrowing is a change that has taken subjects out of a consumer's filter, or a filter that was not widened for a new
// handler. Its zero value stands for none.
type Narrowing struct {
	At       time.Time // when the narrow filter was first seen, or when the handler was last seen
	Subjects []string  // of the former filter or of the handlers, which the narrow filter does not cover
	Overdue  bool      // it comes from OverdueWidening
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

// OverdueWidening returns the subjects whose handlers have run for too long beside a filter that still skips them. A
// rollout that was aborted in time has none, because nobody confirms its handlers any longer.
func OverdueWidening(filters []Filter, present []string) (overdue Narrowing) {
	if len(filters) == 0 {
		return Narrowing{}
	}
	var subjects []string
	for subject, lack := range filters[len(filters)-1].Lacking {
		stillSkipped := len(wildcard.Uncovered([]string{subject}, present)) > 0
		if stillSkipped && lack.Confirmed.Sub(lack.Since) >= timeToWiden {
			subjects = append(subjects, subject)
			overdue = overdue.Later(Narrowing{At: lack.Confirmed, Overdue: true})
		}
	}
	slices.Sort(subjects)
	overdue.Subjects = subjects
	return overdue
}

// Later returns the later of two narrowings.
func (n Narrowing) Later(other Narrowing) Narrowing {
	if other.At.After(n.At) {
		return other
	}
	return n
}
