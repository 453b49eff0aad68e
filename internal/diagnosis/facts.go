package diagnosis

import (
	"slices"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/stream"
)

// Facts is what is known of both servers at one moment. A part that is not known is nil.
type Facts struct {
	Catalog     finding.List // the findings about the server, the slot, the publication and the tables
	Audit       *Summary     // the last comparison of table and stream
	PostgresErr error        // why PostgreSQL could not be asked

	Stream    *stream.View
	StreamErr error // why the stream could not be inspected

	Subject string // the template with which relay publishes
	Fence   stream.Fence
	// StallLimit is how long a consumer may ack nothing while messages wait. If it is nil, a stalled consumer is only a
	// warning: relay delivers whether consumers read or not.
	StallLimit *time.Duration
}

// Faults returns what is wrong with the servers, each finding at the level that its check has given it.
func (s Facts) Faults() finding.List {
	var l finding.List
	if s.PostgresErr != nil {
		l = append(l, finding.Of("connection", s.PostgresErr))
	}
	l = slices.Concat(l, s.Catalog.From(finding.Warn), s.Audit.Findings())
	if s.StreamErr != nil {
		l = append(l, finding.Of("stream", s.StreamErr))
	}
	return slices.Concat(l, s.StreamFaults(), s.Stalled(), s.Late(), s.Expired(), s.otherPartitions())
}

// StreamFaults returns what is wrong with the stream's limits and settings.
func (s Facts) StreamFaults() finding.List {
	if s.Stream == nil {
		return nil
	}
	return slices.Concat(s.Stream.JudgeLimits(), s.Stream.JudgeReplicas(), s.Stream.JudgeRepublish(s.Fence, s.Subject), s.Stream.Findings(s.Subject).From(finding.Warn))
}

// Stalled returns a finding for each consumer that acks nothing although messages wait.
func (s Facts) Stalled() finding.List {
	if s.Stream == nil {
		return nil
	}
	level, after := s.consumerRule()
	return stream.JudgeConsumers(s.Stream.Name, s.Stream.Consumers, after, level)
}

// Expired returns a finding for each consumer whose messages have left the stream before it had them.
func (s Facts) Expired() finding.List {
	if s.Stream == nil {
		return nil
	}
	level, _ := s.consumerRule()
	return stream.JudgeExpired(s.Stream.Consumers, level)
}

// otherPartitions returns the findings about consumers that do not fit the partitions of relay's subjects.
func (s Facts) otherPartitions() finding.List {
	if s.Stream == nil {
		return nil
	}
	level, _ := s.consumerRule()
	return stream.JudgePartitions(s.Stream.Consumers, s.Subject, level)
}

func (s Facts) consumerRule() (level finding.Level, stalledAfter time.Duration) {
	if s.StallLimit != nil {
		return finding.Behind, *s.StallLimit
	}
	return finding.Warn, stream.StuckAfter
}
