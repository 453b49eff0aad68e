package inboxrow

import (
	"encoding/json"
	"slices"
	"time"
)

// History is the column inbox_consumers.history: what JetStream does not remember about a consumer. Its keys are stored
// data.
type History struct {
	Created time.Time `json:"created"`           // of the JetStream consumer; a recreated one has no history
	Names   []string  `json:"names,omitempty"`   // under which its events were recorded, the first one first
	Filters []Filter  `json:"filters,omitempty"` // the oldest first

	// CaughtUp is the stream's last sequence at a moment when no message waited for the consumer. The position that
	// JetStream reports is only the last message that passed the filter.
	CaughtUp uint64 `json:"caught_up,omitempty"`
}

// Filter is a set of subjects, and when the consumer was seen to have it. Nobody sees the change itself, which lies
// between one filter's Last and the next one's First.
type Filter struct {
	Subjects []string `json:"subjects"`       // sorted; none: all
	First    Position `json:"first,omitzero"` // zero: since the consumer was created
	Last     Position `json:"last,omitzero"`

	// AfterGap means that nothing is known of the time between the former filter and this one, as after a
	// restore of the database.
	AfterGap bool `json:"after_gap,omitempty"`

	// Lacking has the subjects for which the service has a handler, and which this filter skips. Only the packages for
	// Python and TypeScript write it, because they never widen a filter. When an operator has done that, they add the
	// subject to the filters that have lacked it, so that its skipped events count as lost.
	Lacking map[string]Lack `json:"lacking,omitempty"`
}

// Lack is the time for which a handler has run without its subject in the filter, by the broker's clock.
type Lack struct {
	Since     time.Time `json:"since"`
	Confirmed time.Time `json:"confirmed"` // a replica with that handler renews it twice a minute
}

// Position is a consumer's position at one moment.
type Position struct {
	Sequence uint64    `json:"sequence"` // of the last delivered message
	At       time.Time `json:"at"`       // by the broker's clock
}

// mostFilters bounds the history. Before the oldest filter that is left, the filter is unknown, as before any history.
const mostFilters = 100

// ParseHistory returns the history of the consumer that was created at the given time. It is empty if the column is
// NULL, malformed, or about another consumer of the same name.
func ParseHistory(column []byte, created time.Time) History {
	var h History
	if json.Unmarshal(column, &h) != nil || !sameCreation(h.Created, created) {
		return History{Created: created}
	}
	return h
}

// String returns the value of the column.
func (h *History) String() string {
	text, _ := json.Marshal(h) // strings, numbers and times of this era have no error
	return string(text)
}

// Subjects returns a consumer's filter in the form of [Filter].
func Subjects(one string, several []string) []string {
	if one != "" {
		return []string{one}
	}
	return slices.Sorted(slices.Values(several))
}

// AddName notes that the consumer's events were recorded under a name.
func (h *History) AddName(name string) {
	if !slices.Contains(h.Names, name) {
		h.Names = append(h.Names, name)
	}
}

// AddPosition notes that the consumer had a filter. Replicas report in any order, so a position can be older than the
// last change.
func (h *History) AddPosition(subjects []string, seen Position) {
	if then := h.filterAt(seen.At); then != nil && slices.Equal(then.Subjects, subjects) {
		if seen.Sequence > then.Last.Sequence {
			then.Last = seen
		}
		return
	}
	if h.endsBefore(seen.At) { // the filter has changed; an older position with other subjects is ignored
		h.Filters = append(h.Filters, Filter{Subjects: subjects, First: seen, Last: seen})
		h.Filters = h.Filters[max(0, len(h.Filters)-mostFilters):]
	}
}

// AddLastPosition is AddPosition for a filter that is about to change. It notes the time even if nothing was delivered
// since the former position.
func (h *History) AddLastPosition(subjects []string, seen Position) {
	h.AddPosition(subjects, seen)
	then := h.filterAt(seen.At)
	if then != nil && slices.Equal(then.Subjects, subjects) && seen.At.After(then.Last.At) {
		then.Last.At = seen.At
	}
}

// filterAt returns the last filter that was first seen no later than at, or nil.
func (h *History) filterAt(at time.Time) *Filter {
	for i := len(h.Filters) - 1; i >= 0; i-- {
		if !h.Filters[i].First.At.After(at) {
			return &h.Filters[i]
		}
	}
	return nil
}

// endsBefore reports whether a position that is seen at this time is newer than those of the latest filter.
func (h *History) endsBefore(at time.Time) bool {
	if len(h.Filters) == 0 {
		return true
	}
	latest := h.Filters[len(h.Filters)-1]
	return !latest.First.At.After(at) && at.After(latest.Last.At)
}
