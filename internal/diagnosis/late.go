package diagnosis

import (
	"fmt"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/stream"
)

// LateAfter is the [Wait] from which on a consumer counts as late. The alert RelayConsumerLate has the same threshold.
const LateAfter = 10 * time.Minute

// Wait returns how long a consumer's oldest message without an ack has waited for it, and 0 without a backlog. Unlike
// [stream.Consumer.Still], it does not begin again when the consumer acks another message. A message from before the
// consumer's creation has waited since that creation, or a new consumer of an old stream would be late at once.
func Wait(c stream.Consumer) time.Duration {
	if c.Behind == 0 || c.Since.IsZero() {
		return 0
	}
	since := c.Since
	if c.Created().After(since) {
		since = c.Created()
	}
	return max(0, c.At.Sub(since))
}

// Late returns a warning for each consumer that has left an event waiting for LateAfter, unless it is reported as
// stalled. StallLimit does not raise the level, because it is a limit on the time without any ack.
func (s Facts) Late() (l finding.List) {
	if s.Stream == nil {
		return nil
	}
	stalled := s.Stalled()
	for _, c := range s.Stream.Consumers {
		about := "consumer " + c.Name
		if Wait(c) < LateAfter || stalled.Has(about) {
			continue
		}
		event, fix := describeOldest(c)
		backlog := human.Plural(int(min(c.Behind, 1<<62)), "message", "messages")
		l.Add(finding.Warn, about, finding.ConsumerLate, fix, "%s has waited %s for consumer %s, which is %s behind",
			event, human.Span(Wait(c)), c.Name, backlog)
	}
	return l
}

// describeOldest names a consumer's oldest event without an ack, and says how to find out why that event waits.
func describeOldest(c stream.Consumer) (event, fix string) {
	id, aggregate := c.Oldest()
	event = "an event"
	if aggregate != "" {
		event = fmt.Sprintf("an event of aggregate %.100q", aggregate)
	}
	fix = "see the log of its service: a handler fails or hangs, or the service is too slow"
	if id != "" {
		fix += "\nrelay trace " + quote.Argument(id)
	}
	return event, fix
}
