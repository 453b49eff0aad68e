package inboxrow

import (
	"encoding/json"
	"slices"
	"time"
)

// CopyKey is the key of a JetStream consumer's metadata under which inbox.Serve keeps a copy of the filters, in the
// form of a [History]. Serve writes it in the update that widens the filter, so its last filter is the widened one.
//
// The copy outlasts a restore of the database, which takes the history back. It also outlasts a move of the stream,
// which gives the consumer a new time of creation, and so ends its history. Two restarts of a single server before
// NATS 2.14.8, or of 2.15.0, can end the history, too.
//
// A change has no copy if the database had no history at that time, or if an operator or a caller of inbox.Run has made
// it and Serve has added no subject since. An earlier filter that an operator enters by hand ends the copy's effect.
// The copy also has these limits:
//
//   - The added subject's messages that waited in the backlog, ahead of all messages of the earlier subjects, are
//     delivered, but count as filtered if their effects are lost.
//   - A message that was skipped in the milliseconds of the change counts as lost after a restore or a move.
//   - The earlier filter is not known after a restore to before the service's first start. Nor is it after a restore
//     to before a move of the stream or a recreation of the consumer, if a subject was added after that.
const CopyKey = "relay.filters"

// WithCopy returns the filters of the history, completed by those of the copy under [CopyKey]. present is the
// consumer's filter at the position now.
func (h *History) WithCopy(text string, present []string, now Position) []Filter {
	var copied History
	if json.Unmarshal([]byte(text), &copied) != nil || len(copied.Filters) == 0 || h.overrules(copied) {
		return h.Filters
	}
	own := slices.Clone(h.Filters)
	if len(own) == 0 { // no replica has run since the move
		own = []Filter{{Subjects: present, First: now, Last: now}}
	}
	own[0].AfterGap = !own[0].First.At.IsZero()
	// The copy's last filter has the time just before the update, when JetStream was still skipping the added subjects.
	// A history that has not gone back has a time after the update instead.
	if last := len(copied.Filters) - 1; last > 0 && h.hasSeenEndOf(copied.Filters[last-1]) {
		copied.Filters = copied.Filters[:last]
	}
	return merge(own, copied.Filters)
}

// overrules reports whether a copy must be ignored, because it could excuse messages that were meant for the consumer.
func (h *History) overrules(copied History) bool {
	if sameCreation(h.Created, copied.Created) {
		// An operator deletes the filters in order to have the filtered messages redelivered.
		widened := copied.Filters[len(copied.Filters)-1].First.At
		return h.filterAt(widened) == nil
	}
	// A consumer that was created anew from the settings of another has that one's copy, and a complete history.
	return len(h.Filters) > 0 && h.Filters[0].First.At.IsZero()
}

// hasSeenEndOf reports whether the history has a filter at the last moment at which the copy has it.
func (h *History) hasSeenEndOf(f Filter) bool {
	own := h.filterAt(f.Last.At)
	return own != nil && slices.Equal(own.Subjects, f.Subjects) && !own.Last.At.Before(f.Last.At)
}

// merge returns the filters that follow from the positions of two lists together.
func merge(a, b []Filter) (merged []Filter) {
	var moments []Filter // each has a single position
	for _, f := range slices.Concat(a, b) {
		first := f
		first.Last = f.First
		moments = append(moments, first)
		if f.Last.At.After(f.First.At) {
			moments = append(moments, Filter{Subjects: f.Subjects, First: f.Last, Last: f.Last, Lacking: f.Lacking})
		}
	}
	slices.SortStableFunc(moments, func(x, y Filter) int { return x.First.At.Compare(y.First.At) })
	for _, moment := range moments {
		if last := len(merged) - 1; last >= 0 && merged[last].continuesWith(moment) {
			merged[last].Last = moment.Last
			merged[last].Lacking = moment.Lacking
		} else {
			merged = append(merged, moment)
		}
	}
	return merged
}

func (f Filter) continuesWith(next Filter) bool {
	newGap := next.AfterGap && !next.First.At.Equal(f.First.At) // both lists can have the same gap
	return slices.Equal(f.Subjects, next.Subjects) && !newGap
}

// sameCreation allows for an older NATS server, which reports a slightly later time after its first restart.
func sameCreation(a, b time.Time) bool { return a.Sub(b).Abs() <= time.Second }
