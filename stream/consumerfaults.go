package stream

import (
	"strconv"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/human"
	"github.com/relay/relay/outbox"
)

// fullAfter is how long a consumer whose window is full may ack nothing before that is reported.
const fullAfter = 10 * time.Second

// blocked reports whether the consumer's processes ask for messages, and JetStream delivers none because too many wait for an
// ack. With a window of one message that is the normal state.
func (c *Consumer) blocked() bool {
	window := c.info.Config.MaxAckPending
	full := window > 1 && c.info.AckPending >= window && c.info.Pending > 0
	return full && c.Asked && c.Still() >= fullAfter
}

// expiredBefore counts the messages between a consumer's position and the stream's first one. s must be older than the
// consumer's answer. A stream with another retention also deletes what is not meant for the consumer.
func (i consumerInfo) expiredBefore(s State) uint64 {
	if s.Retention != "limits" || s.FirstSeq <= i.Delivered.Sequence+1 {
		return 0
	}
	return s.FirstSeq - i.Delivered.Sequence - 1
}

// MayHaveSkipped reports whether the consumer began with the last of the messages that were stored before it was made, and m
// is among these. JetStream does not tell which ones it chose.
func (c *Consumer) MayHaveSkipped(m *Message) bool {
	return strings.HasPrefix(c.info.Config.DeliverPolicy, "last") && c.info.Created.After(m.StoredAt)
}

// JudgeExpired finds the consumers that will never get some messages, because these have left the stream. JetStream forgets
// that when the consumer is next asked for messages.
func JudgeExpired(all []Consumer, level finding.Level) (l finding.List) {
	for _, c := range all {
		if c.Expired == 0 {
			continue
		}
		count := human.Plural(int(min(c.Expired, 1<<62)), "message has", "messages have")
		if c.info.Config.FilterSubject != "" || len(c.info.Config.FilterSubjects) > 0 {
			count = "up to " + count
		}
		l.Add(level, "consumer "+c.Name, finding.ConsumerExpired, "start its service, and see the runbook for sending the events again",
			"%s left the stream before consumer %s had them", count, c.Name)
	}
	return l
}

// JudgePartitions finds consumers that were made for another number of partitions than the subject has. With fewer, some events
// reach no consumer, and none of them looks behind.
func JudgePartitions(all []Consumer, subject string, level finding.Level) (l finding.List) {
	filters, err := outbox.PartitionFilters(subject)
	if err != nil { // it has no partitions
		return nil
	}
	prefix, _, _ := strings.Cut(subject, "{")
	reported := map[string]bool{"": true, strconv.Itoa(len(filters)): true}
	for _, c := range all {
		config := c.info.Config
		if n := config.Metadata[outbox.PartitionsKey]; !reported[n] && strings.HasPrefix(config.FilterSubject, prefix) {
			reported[n] = true
			l.Add(level, "consumer "+c.Name, finding.ConsumerPartitions, "give its service relay's --subject, and delete the consumers that are left over",
				"consumer %s is for %s partitions, but the subject %s has %d", c.Name, human.Printable(n), subject, len(filters))
		}
	}
	return l
}
