package checkup

import (
	"fmt"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/internal/text/human"
	"github.com/relay/relay/stream"
)

// consumerReport is a durable consumer of the stream. Its keys are stable; unknown is null.
type consumerReport struct {
	Name         string     `json:"name"`
	Behind       uint64     `json:"behind"`        // messages that it has not acked
	BehindSince  *time.Time `json:"behind_since"`  // when the oldest of them was stored
	StillSeconds float64    `json:"still_seconds"` // how long it has had a backlog without acking
	Redelivered  int        `json:"redelivered"`   // unacked messages that were delivered more than once
	LastAckAt    *time.Time `json:"last_ack_at"`   // null if there was none since the server started
	Unavailable  bool       `json:"unavailable"`   // its servers do not answer: the figures are zero, and mean nothing
	Expired      uint64     `json:"expired"`       // messages that left the stream before it had them; with a filter, at most so many
}

// addConsumers lists the stream's consumers in the report. If they could not be listed, v.Unknown is the error: then it
// adds that as a reason, and Consumers stays nil.
func (r *StatusReport) addConsumers(v *stream.View) {
	if v.Unknown != nil {
		r.Reasons.Add(finding.Unknown, "consumers", "", finding.Fix(v.Unknown), "%s", human.OneLine(v.Unknown.Error()))
		return
	}
	r.Consumers = []consumerReport{}
	for _, c := range v.Consumers {
		r.Consumers = append(r.Consumers, consumerReport{
			Name: c.Name, Behind: c.Behind, BehindSince: timeOrNil(c.Since), StillSeconds: c.Still().Seconds(),
			Redelivered: c.Redelivered, LastAckAt: timeOrNil(c.LastAck), Unavailable: c.Unavailable, Expired: c.Expired,
		})
	}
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
