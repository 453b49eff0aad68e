package stream

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/outbox"
)

// fullAfter is how long a consumer that has reached its MaxAckPending may ack nothing before that is reported.
const fullAfter = 10 * time.Second

// blocked reports whether the consumer's processes ask for messages, and JetStream delivers none because too many wait
// for an ack. With a MaxAckPending of 1 that is the normal state.
func (c *Consumer) blocked() bool {
	maxAckPending := c.info.Config.MaxAckPending
	full := maxAckPending > 1 && c.info.AckPending >= maxAckPending && c.info.Pending > 0
	return full && c.Asked && c.Still() >= fullAfter
}

// expiredBefore counts the messages that the stream has removed before it delivered them to the consumer: those between
// the consumer's last delivery and the stream's first message. s must have been read before the consumer's info, or
// messages that were delivered and removed in between would count. The count is 0 unless the retention is limits,
// because any other stream also deletes messages that are not meant for the consumer.
func (c *Consumer) expiredBefore(s State) uint64 {
	position := c.info.Delivered.Sequence
	// A consumer that is less than a minute old may have begun at the stream's oldest message, while the messages
	// before that one were expiring. It has missed nothing. Package inbox has the same rule.
	beginsAtEdge := !s.FirstTime.IsZero() && s.FirstTime.Before(c.info.Created) && c.At.Sub(c.info.Created) < time.Minute
	keepsUp := s.FirstSeq <= position+1 // the stream has not removed the message after its position
	if s.Retention != "limits" || keepsUp || beginsAtEdge || c.skipsOtherSubjects() {
		return 0
	}
	return s.FirstSeq - position - 1
}

// skipsOtherSubjects reports whether a consumer has a filter, and gets each of its messages at once. Its position is
// the last of them, which on a quiet subject can have expired long ago. The messages that have expired since then had
// other subjects.
func (c *Consumer) skipsOtherSubjects() bool {
	maxAckPending := c.info.Config.MaxAckPending
	hasRoom := maxAckPending <= 0 || c.info.AckPending < maxAckPending
	return len(c.Subjects()) > 0 && c.Asked && !c.Paused && hasRoom
}

// betweenRequests is the time in which a running process follows one pull request with the next.
const betweenRequests = 250 * time.Millisecond

// mayBeBetweenRequests reports whether a consumer would count as served if a pull request were waiting.
func (c Consumer) mayBeBetweenRequests() bool {
	return c.Expired > 0 && len(c.Subjects()) > 0 && !c.Asked
}

// MayHaveSkipped reports whether the consumer began with the last of the messages that were stored before it was made,
// and m is among these. JetStream does not tell which ones it chose.
func (c *Consumer) MayHaveSkipped(m *Message) bool {
	return strings.HasPrefix(c.info.Config.DeliverPolicy, "last") && c.info.Created.After(m.StoredAt)
}

// JudgeExpired finds the consumers that will never get some messages, because these have left the stream. JetStream
// forgets that when the consumer is next asked for messages.
func JudgeExpired(all []Consumer, level finding.Level) (l finding.List) {
	for _, c := range all {
		if c.Expired == 0 {
			continue
		}
		count := human.Plural(int(min(c.Expired, 1<<62)), "message has", "messages have")
		if len(c.Subjects()) > 0 { // Expired counts the messages of all subjects, also those outside the filter
			count = "up to " + count
		}
		l.Add(level, "consumer "+c.Name, finding.ConsumerExpired, "start its service, and see the runbook for sending the events again",
			"%s left the stream before consumer %s had them", count, c.Name)
	}
	return l
}

// JudgePartitions finds consumers that were made for another number of partitions than the subject has, and those that
// [Reader.FindCutOff] has marked. Both kinds miss events, although JetStream shows no backlog for them. Of the
// consumers for the partitions of one service, only the first is reported.
func JudgePartitions(all []Consumer, subject string, level finding.Level) (l finding.List) {
	filters, _ := outbox.PartitionFilters(subject) // one for each partition; an error means that there are none
	prefix, _, _ := strings.Cut(subject, "{")
	hasPrefix := func(filter string) bool { return strings.HasPrefix(filter, prefix) }
	// During a change of the subject, the consumers are deployed before relay, and must not be changed back.
	const duringChange = "if you are changing --subject, start relay with the new one; otherwise "
	reported := map[string]bool{}
	for _, c := range all {
		config := c.info.Config
		about := "consumer " + c.Name
		madeFor := config.Metadata[outbox.PartitionsKey] // a number of partitions
		partitioned := madeFor != ""
		// The consumers of one service have the same name, apart from the partition's number at its end.
		service := madeFor + " " + strings.TrimRight(c.Name, "0123456789")
		// A stream can have other writers, whose consumers may have any number of partitions.
		ofThisRelay := c.cutOff || len(filters) > 0 && slices.ContainsFunc(c.Subjects(), hasPrefix)
		differs := madeFor != strconv.Itoa(len(filters)) && ofThisRelay
		switch {
		case partitioned && reported[service]:
		case partitioned && differs:
			reported[service] = true
			l.Add(level, about, finding.ConsumerPartitions, duringChange+"give its service relay's --subject\n"+
				"delete a left-over consumer only when relay verify --inbox-url counts nothing as waiting or lost",
				"consumer %s is for %s partitions, but the subject %s has %d", c.Name, human.Printable(madeFor), subject, len(filters))
		case c.cutOff:
			reported[service] = true
			l.Add(level, about, finding.ConsumerPartitions, duringChange+"change its filter to fit relay's --subject: "+
				"nats consumer edit needs one --filter for each of its subjects; see the runbook for the events that it has missed",
				"consumer %s gets no new events: its filter %s does not fit the subject %s", c.Name, human.Printable(strings.Join(c.Subjects(), ", ")), subject)
		}
	}
	return l
}
