package checkup

import (
	"context"
	"fmt"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/diagnosis"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/stream"
)

// consumerReport is a durable consumer of the stream. Its keys are stable; unknown is null.
type consumerReport struct {
	Name         string     `json:"name"`
	Behind       uint64     `json:"behind"`        // messages that it has not acked
	BehindSince  *time.Time `json:"behind_since"`  // when the oldest of them was stored
	StillSeconds float64    `json:"still_seconds"` // how long it has had a backlog without acking
	WaitSeconds  float64    `json:"wait_seconds"`  // how long the oldest of them has waited, at most since the consumer was created
	Redelivered  int        `json:"redelivered"`   // unacked messages that were delivered more than once
	LastAckAt    *time.Time `json:"last_ack_at"`   // null if there was none since the server started
	Unavailable  bool       `json:"unavailable"`   // its servers do not answer: the figures are zero, and mean nothing
	Expired      uint64     `json:"expired"`       // messages that left the stream before it had them; with a filter, at most so many
}

// addConsumers lists the stream's consumers in the report. If they could not be listed, v.Unknown is the error: then it
// adds that as a reason, and Consumers stays nil.
func (r *StatusReport) addConsumers(v *stream.View) {
	if v.Unknown != nil {
		r.Reasons = append(r.Reasons, unlistedConsumers(finding.Unknown, v.Unknown))
		return
	}
	r.Consumers = []consumerReport{}
	for _, c := range v.Consumers {
		r.Consumers = append(r.Consumers, consumerReport{
			Name: c.Name, Behind: c.Behind, BehindSince: timeOrNil(c.Since), StillSeconds: c.Still().Seconds(),
			WaitSeconds: diagnosis.Wait(c).Seconds(),
			Redelivered: c.Redelivered, LastAckAt: timeOrNil(c.LastAck), Unavailable: c.Unavailable, Expired: c.Expired,
		})
	}
}

// unlistedConsumers returns the finding for an error of the request for the consumers.
func unlistedConsumers(level finding.Level, err error) finding.Finding {
	return finding.Finding{
		Level: level, About: "consumers", Code: finding.ConsumersUnknown, Fix: finding.Fix(err),
		Text: "the consumers are not known, so a late one is not reported: " + human.OneLine(err.Error()),
	}
}

// checkConsumersKnown is doctor's check that a relay with these credentials can see each consumer's backlog. It does
// not judge the backlogs, which is left to status.
func (s *inspection) checkConsumersKnown(ctx context.Context, n NATS) (l finding.List) {
	if n.Stream == nil {
		return nil
	}
	ctx, cancel := s.forNATS(ctx)
	defer cancel()
	reader := &stream.Reader{Conn: s.nc, Domain: n.Domain, Stream: *n.Stream}
	all, err := reader.ListConsumers(ctx)
	if err != nil {
		return finding.List{unlistedConsumers(finding.Warn, err)}
	}
	for _, c := range all {
		if c.Unavailable {
			l.Add(finding.Warn, "consumers", finding.ConsumersUnknown, "start the NATS servers that hold it",
				"the backlog of consumer %s is not known: its servers do not answer", c.Name)
		}
	}
	return l
}

func timeOrNil(t time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	return new(t.UTC())
}

// consumersText counts the consumers, and names the one with the largest backlog.
func consumersText(all []consumerReport) string {
	text := human.Plural(len(all), "consumer", "consumers")
	most := consumerReport{}
	unavailable := 0
	for _, c := range all {
		if c.Unavailable {
			unavailable++
		}
		if c.Behind > most.Behind {
			most = c
		}
	}
	if unavailable > 0 {
		text += fmt.Sprintf(", %d unavailable", unavailable)
	}
	switch {
	case most.Behind > 0:
		text += fmt.Sprintf(", %s is %s behind", most.Name, human.Plural(int(min(most.Behind, 1<<62)), "message", "messages"))
	case unavailable == 0:
		text += ", none is behind"
	}
	return text
}
