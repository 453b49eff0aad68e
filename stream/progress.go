package stream

import (
	"strconv"
	"time"

	"github.com/relay/relay/outbox"
)

// Progress is how far a consumer is with a message.
type Progress string

// The values of Progress.
const (
	Done         Progress = "done"          // acked, or given up by JetStream: see [Consumer.MaxDeliver]
	InWork       Progress = "in_work"       // delivered, and not known to be acked
	NotDelivered Progress = "not_delivered" // still to come
	BeganLater   Progress = "began_later"   // the consumer begins behind the message
	OtherSubject Progress = "other_subject" // the consumer's filter leaves it out
	Unavailable  Progress = "unavailable"   // the consumer's servers do not answer
)

// MaxDeliver returns after how many deliveries JetStream gives a message up, or 0 if it never does. The consumer's
// state does not distinguish such a message from an acked one.
func (c *Consumer) MaxDeliver() int { return max(0, c.info.Config.MaxDeliver) }

// Partitions returns the number of partitions of which the consumer was created for one, or 0.
func (c *Consumer) Partitions() int {
	n, err := strconv.Atoi(c.info.Config.Metadata[outbox.PartitionsKey])
	if err != nil || n < 0 || n > outbox.MaxPartitions {
		return 0
	}
	return n
}

// AssumeStart makes Progress count from the start that inbox.Serve has recorded. It applies to a consumer that was
// created later for new messages; any other has a start of its own.
func (c *Consumer) AssumeStart(at time.Time) {
	config := &c.info.Config
	if config.DeliverPolicy == "new" && at.Before(c.info.Created) {
		config.DeliverPolicy = "by_start_time"
		config.StartTime = at
	}
}

// startDelay is the longest time that is assumed between a consumer's creation and its start.
const startDelay = 10 * time.Second

// MayBeginAfter reports whether the consumer was created for new messages, shortly before m was stored. A cluster
// chooses such a consumer's start only when that has elected a leader, and does not tell which message it has chosen.
func (c *Consumer) MayBeginAfter(m *Message) bool {
	return c.info.Config.DeliverPolicy == "new" && m.StoredAt.Before(c.info.Created.Add(startDelay))
}

// Progress returns how far the consumer is with a message.
func (c *Consumer) Progress(m *Message) Progress {
	if filters := c.Subjects(); len(filters) > 0 && !Covered(filters, m.Subject) && !c.Unavailable {
		return OtherSubject
	}
	return c.ProgressOnAnySubject(m)
}

// ProgressOnAnySubject returns how far the consumer is with a message, by its start and its sequences alone. Unlike
// Progress it ignores the consumer's filter, which may have changed since the message was stored.
func (c *Consumer) ProgressOnAnySubject(m *Message) Progress {
	info := &c.info
	config := &c.info.Config
	beganLater := config.StartSequence > m.Sequence || config.StartTime.After(m.StoredAt) ||
		config.DeliverPolicy == "new" && info.Created.After(m.StoredAt)
	switch {
	case c.Unavailable:
		return Unavailable
	case beganLater:
		return BeganLater
	case m.Sequence > info.Delivered.Sequence:
		return NotDelivered
	case m.Sequence > c.DoneThrough():
		return InWork
	}
	return Done
}

// DoneThrough returns the sequence up to which the consumer is [Done] with all its messages.
func (c *Consumer) DoneThrough() uint64 {
	if c.info.AckPending > 0 {
		return min(c.info.AckFloor.Sequence, c.info.Delivered.Sequence)
	}
	return c.info.Delivered.Sequence
}
