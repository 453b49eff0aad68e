package effects

import (
	"slices"

	"github.com/relay/relay/internal/consumer/inboxrow"
	"github.com/relay/relay/stream"
)

// reach is whether a consumer's filter let a message through when JetStream came to it. A higher value is closer to
// yes.
type reach int

const (
	outside  reach = iota // no, and the present filter would not either
	filtered              // no, although the present filter would
	perhaps               // the filter of that time is not known, and the nearest known one would
	meant                 // yes
)

// filterCursor follows a consumer's filters through the messages of a stream, which it must get in their order.
type filterCursor struct {
	present  []string          // the filter that JetStream reports now
	recorded []inboxrow.Filter // those of the consumer's history, the oldest first
	begun    int               // how many of the recorded ones had begun at the last message; reach raises it

	// patient leaves out the subjects that were added to the last recorded filter. The service records such a change
	// within a minute, and until then their older messages would look lost.
	patient bool
}

// from returns a patient cursor for the messages from a sequence on. It has not seen the earlier records, which can
// show that a filter has begun, so in doubt it takes a message for filtered.
func (c *filterCursor) from(sequence uint64) filterCursor {
	cursor := filterCursor{present: c.present, recorded: c.recorded, patient: true}
	if len(c.recorded) > 0 && sequence > c.recorded[0].Last.Sequence { // the time before the history is over
		cursor.begun = 1
	}
	return cursor
}

func matches(subjects []string, m *stream.Message) bool {
	return len(subjects) == 0 || stream.Covered(subjects, m.Subject)
}

// concerns reports whether any of the filters matches a message.
func (c *filterCursor) concerns(m *stream.Message) bool {
	return matches(c.present, m) || slices.ContainsFunc(c.recorded, func(f inboxrow.Filter) bool { return matches(f.Subjects, m) })
}

// reach returns whether the consumer's filter let a message through, judged by the filter that it had when JetStream
// came to that message. It advances c.begun, the number of recorded filters that had begun by then, so it must get the
// messages in stream order. hasRecord means that the consumer's database has a record of the message.
func (c *filterCursor) reach(m *stream.Message, hasRecord bool) reach {
	for c.begun < len(c.recorded) && c.nextHasBegun(m, hasRecord) {
		c.begun++
	}
	next := c.nextSubjects()
	if c.unrecorded(m) {
		if matches(next, m) {
			return perhaps
		}
		return c.leftOut(m)
	}
	// A filter is certain only up to the last position at which it was seen. After that it may have been the next one
	// already, so both must match.
	latest := c.recorded[c.begun-1]
	certain := m.Sequence <= latest.Last.Sequence
	afterAllRecords := c.begun == len(c.recorded) && !certain
	switch {
	case matches(latest.Subjects, m) && (certain || matches(next, m)):
		return meant
	case afterAllRecords && matches(c.present, m) && !c.patient: // no replica has recorded the change to the present filter
		return perhaps
	}
	return c.leftOut(m)
}

// unrecorded reports whether a message precedes all recorded filters, or lies in a gap between two of them.
func (c *filterCursor) unrecorded(m *stream.Message) bool {
	if c.begun == 0 {
		return true
	}
	gapFollows := c.begun < len(c.recorded) && c.recorded[c.begun].AfterGap
	return gapFollows && m.Sequence > c.recorded[c.begun-1].Last.Sequence
}

// nextSubjects returns the filter that follows those that have begun: the next recorded one, or else the present one.
func (c *filterCursor) nextSubjects() []string {
	if c.begun < len(c.recorded) {
		return c.recorded[c.begun].Subjects
	}
	return c.present
}

func (c *filterCursor) leftOut(m *stream.Message) reach {
	if matches(c.present, m) {
		return filtered
	}
	return outside
}

// nextHasBegun reports whether JetStream came to a message after the next filter was first seen. The position of that
// moment is not enough: it is the last message that was delivered, and JetStream can have skipped any number after it.
func (c *filterCursor) nextHasBegun(m *stream.Message, hasRecord bool) bool {
	first := c.recorded[c.begun].First
	if m.Sequence <= first.Sequence {
		return false
	}
	notSkipped := hasRecord || c.begun > 0 && matches(c.recorded[c.begun-1].Subjects, m)
	return notSkipped || m.StoredAt.After(first.At)
}

// Filters is what is known of the filters of one JetStream consumer.
type Filters struct {
	Present  []string          // none: all subjects
	Recorded []inboxrow.Filter // the oldest first; only relay's packages record them
}

// Filters returns those of the balance's JetStream consumers by name, apart from one that still awaits its filter.
func (b *Balance) Filters() map[string]Filters {
	all := map[string]Filters{}
	for _, d := range b.readers {
		awaitsFilter := len(d.filters.present) == 0 && d.Metadata(inboxrow.FilterPendingKey) != ""
		if !awaitsFilter {
			all[d.Name] = Filters{Present: d.filters.present, Recorded: d.filters.recorded}
		}
	}
	return all
}
