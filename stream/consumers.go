package stream

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/internal/text/quote"
)

// Consumer is a durable consumer of a stream. All times are by the broker's clock.
type Consumer struct {
	Name        string    `json:"name"`
	Behind      uint64    // messages that it has not acked, delivered or not
	Since       time.Time // when the oldest of them was stored; zero if there is none
	Redelivered int       // of those that were delivered, more than once
	LastAck     time.Time // zero: none since the broker has started
	Asked       bool      // a process asks it for messages
	Paused      bool
	At          time.Time // of this answer
	Unavailable bool      // its servers do not answer, so only Name is known
	Expired     uint64    // messages of any subject that have left the stream since its position; 0 while it keeps up

	info            consumerInfo
	oldestEvent     string // the id in the oldest message that it has not acked
	oldestAggregate string // of that message
	cutOff          bool   // its filter gets no new events of the slot; FindCutOff sets it
}

// Subjects returns the consumer's filter, sorted. Without a filter it has none.
func (c *Consumer) Subjects() []string {
	if one := c.info.Config.FilterSubject; one != "" {
		return []string{one}
	}
	return slices.Sorted(slices.Values(c.info.Config.FilterSubjects))
}

// Created returns when the consumer was created.
func (c *Consumer) Created() time.Time { return c.info.Created }

// Metadata returns the value of a key of the consumer's metadata, or "".
func (c *Consumer) Metadata(key string) string { return c.info.Config.Metadata[key] }

// Oldest returns the event's id and the aggregate of the oldest message that the consumer has not acked. Each is empty
// if that message lacks it, or if there is no such message.
func (c *Consumer) Oldest() (eventID, aggregateID string) { return c.oldestEvent, c.oldestAggregate }

// consumerInfo is the server's answer about one consumer.
type consumerInfo struct {
	Name    string    `json:"name"`
	Created time.Time `json:"created"`
	Config  struct {
		Name           string    `json:"name"`
		Durable        string    `json:"durable_name"`
		AckPolicy      string    `json:"ack_policy"`     // none, all or explicit
		DeliverPolicy  string    `json:"deliver_policy"` // where it began
		StartSequence  uint64    `json:"opt_start_seq"`
		StartTime      time.Time `json:"opt_start_time"`
		FilterSubject  string    `json:"filter_subject"`
		FilterSubjects []string  `json:"filter_subjects"`
		MaxAckPending  int       `json:"max_ack_pending"`
		MaxDeliver     int       `json:"max_deliver"` // -1: no limit

		Metadata map[string]string `json:"metadata"`
	} `json:"config"`
	Delivered   consumerPlace `json:"delivered"`
	AckFloor    consumerPlace `json:"ack_floor"`
	AckPending  int           `json:"num_ack_pending"`
	Redelivered int           `json:"num_redelivered"`
	Waiting     int           `json:"num_waiting"`
	Pending     uint64        `json:"num_pending"`
	PushBound   bool          `json:"push_bound"`
	Paused      bool          `json:"paused"`
	At          time.Time     `json:"ts"`
}

type consumerPlace struct {
	Sequence uint64    `json:"stream_seq"`
	Last     time.Time `json:"last_active"`
}

// consumerPage is one page of the list. A consumer that does not answer is in Missing. If its servers are known to be
// down, it also has an entry with its configuration and without a name.
type consumerPage struct {
	Total     int            `json:"total"`
	Limit     int            `json:"limit"`
	Consumers []consumerInfo `json:"consumers"`
	Missing   []string       `json:"missing"`
}

// unavailable returns the missing consumers, except those known to be ephemeral.
func (p consumerPage) unavailable() (all []Consumer) {
	for _, name := range slices.Sorted(slices.Values(p.Missing)) {
		ephemeral := func(i consumerInfo) bool { return i.Config.Name == name && i.Config.Durable == "" }
		if !strings.HasPrefix(name, scanPrefix) && !slices.ContainsFunc(p.Consumers, ephemeral) {
			all = append(all, Consumer{Name: name, Unavailable: true})
		}
	}
	return all
}

// Consumers returns the durable consumers of the stream, first the unavailable ones, then the one that stands still for
// longest. Ephemeral consumers are left out, since they end by themselves.
//
// The server may have to search the stream for each consumer that is behind. [Searches] and [Reader.ListConsumers]
// avoid that.
func (r *Reader) Consumers(ctx context.Context) (all []Consumer, err error) {
	return new(Searches).Consumers(ctx, r)
}

// byUrgency orders the unavailable consumers first, and the others by how long they have stood still, longest first.
func byUrgency(a, b Consumer) int {
	switch {
	case a.Unavailable == b.Unavailable:
		return cmp.Compare(b.Still(), a.Still())
	case a.Unavailable:
		return -1
	}
	return 1
}

// ListConsumers is [Reader.Consumers] in no particular order, and without each consumer's oldest message, so Since,
// Still and Oldest are zero. The server reads no message for it.
func (r *Reader) ListConsumers(ctx context.Context) (all []Consumer, err error) {
	all, err = r.listConsumers(ctx)
	if err != nil || !slices.ContainsFunc(all, Consumer.mayBeBetweenRequests) {
		return all, err
	}
	// A consumer with a filter seems to have missed expired messages if no pull request of it is waiting. Its process
	// may only be between two requests. So look again, and count expired messages only if both looks show them.
	select {
	case <-ctx.Done():
		return all, nil
	case <-time.After(betweenRequests):
	}
	again, err := r.listConsumers(ctx)
	for i, c := range again {
		if slices.ContainsFunc(all, func(before Consumer) bool { return before.Name == c.Name && before.Expired == 0 }) {
			again[i].Expired = 0
		}
	}
	return again, err
}

// listConsumers asks once for the stream's durable consumers. It reads all pages of the list.
func (r *Reader) listConsumers(ctx context.Context) (all []Consumer, err error) {
	for offset := 0; ; {
		var page consumerPage
		request := struct {
			Offset int `json:"offset"`
		}{offset}
		if err := apiRequest(ctx, r.Conn, r.Domain, "CONSUMER.LIST."+r.Stream.Name, request, &page); err != nil {
			return nil, explain(fmt.Errorf("ask for the consumers of stream %q: %w", r.Stream.Name, err))
		}
		all = append(all, page.unavailable()...)
		for _, info := range page.Consumers {
			if info.Config.Durable == "" || info.Name == "" { // ephemeral, or unavailable and listed above
				continue
			}
			c := info.consumer()
			c.Expired = c.expiredBefore(r.Stream)
			all = append(all, c)
		}
		offset += page.Limit
		if page.Limit <= 0 || offset >= page.Total {
			return all, nil
		}
	}
}

// consumer converts the server's info. Behind counts both the undelivered messages and those that wait for an ack.
func (i consumerInfo) consumer() Consumer {
	c := Consumer{
		Name: i.Name, Behind: i.Pending + uint64(max(i.AckPending, 0)), Redelivered: i.Redelivered, LastAck: i.AckFloor.Last,
		Asked: i.Waiting > 0 || i.PushBound, Paused: i.Paused, At: i.At, info: i,
	}
	if i.Config.AckPolicy == "none" { // what is delivered is done
		c.LastAck = i.Delivered.Last
	}
	return c
}

// Still returns for how long a consumer has acked nothing while messages wait for it, 0 if none waits.
func (c Consumer) Still() time.Duration {
	if c.Behind == 0 || c.Since.IsZero() {
		return 0
	}
	since := c.Since
	if c.LastAck.After(since) {
		since = c.LastAck
	}
	return max(0, c.At.Sub(since))
}

// StuckAfter is the time after which a consumer that stands still counts as stuck. A handler may work for some minutes.
const StuckAfter = 5 * time.Minute

// JudgeConsumers returns a finding, at the given level, for each consumer of a stream that is unavailable, or stuck: it
// has acked nothing for the duration after, although messages wait. A consumer that is not stuck yet, but blocked by
// its MaxAckPending, gets a warning.
func JudgeConsumers(stream string, all []Consumer, after time.Duration, level finding.Level) (l finding.List) {
	for _, c := range all {
		name := quote.Shell(stream) + " " + quote.Shell(c.Name)
		if c.Unavailable {
			l.Add(level, "consumer "+c.Name, finding.ConsumerStuck, "start the NATS servers that hold it\nnats consumer info "+name,
				"consumer %s is unavailable: its servers do not answer, and its backlog is unknown", c.Name)
		}
		stuck := c.Behind > 0 && c.Still() >= after
		if !stuck && !c.blocked() {
			continue
		}
		grade := level
		if !stuck { // it has reached its MaxAckPending, which gets an early warning
			grade = finding.Warn
		}
		why, fix := c.explainStandstill(name)
		l.Add(grade, "consumer "+c.Name, finding.ConsumerStuck, fix+"\nnats consumer info "+name,
			"consumer %s has acked nothing for %s, and %s: %s",
			c.Name, human.Span(c.Still()), waits(c.Behind), why)
	}
	return l
}

// explainStandstill says why a consumer acks nothing, and what to do. name is its stream and name, for a command.
func (c Consumer) explainStandstill(name string) (why, fix string) {
	const logFix = "see the log of its service, and restart the service if a handler hangs"
	const startFix = "start its service, or if that runs, see its log: all its handlers may hang or fail, and some " +
		"clients stop reading at a header that is not ASCII; delete the consumer only if nobody needs it any more"
	switch {
	case c.Paused:
		return "it is paused", "if that should end: nats consumer resume " + name
	case c.blocked():
		why = fmt.Sprintf("its window of %d messages is full, and the oldest is of aggregate %.100q", c.info.AckPending, c.oldestAggregate)
		return why, logFix + "\nif one event keeps failing, Hold in inbox.Config lets the other aggregates pass"
	case c.Asked:
		return "its processes ask for messages and ack none" + c.oldestText(), logFix
	case c.info.AckPending == 0:
		return "no process asks for them", startFix
	}
	// A service with one event in flight has no pull request while its handler runs. Only its deliveries show it.
	if sinceDelivery := c.At.Sub(c.info.Delivered.Last); sinceDelivery < longestAttempt {
		why = fmt.Sprintf("a process was working on a message %s ago, and has not acked it", human.Span(sinceDelivery))
		return why + c.oldestText(), "see the log of its service: the event's handler hangs or keeps failing, " +
			"unless the service has just stopped"
	}
	return "no process asks for them" + c.oldestText(), startFix
}

// longestAttempt is the time within which a running service is expected to fetch its unacked message again. The
// packages for Python and TypeScript give a handler 30 s by default.
const longestAttempt = 2 * time.Minute

// oldestText returns a clause that names the oldest event without an ack, as far as its message does.
func (c Consumer) oldestText() (text string) {
	if c.oldestEvent != "" {
		text += fmt.Sprintf(" event %.100q", c.oldestEvent)
	}
	if c.oldestAggregate != "" {
		text += fmt.Sprintf(" of aggregate %.100q", c.oldestAggregate)
	}
	if text == "" {
		return ""
	}
	return "; the oldest is" + text
}

func waits(n uint64) string {
	return human.Plural(int(min(n, 1<<62)), "message waits", "messages wait")
}
