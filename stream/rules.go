package stream

import (
	"errors"
	"fmt"
	"strings"

	"github.com/relay/relay/internal/text/quote"
	"github.com/relay/relay/outbox"
)

// Rules tell which events a stream can store.
type Rules struct {
	stream   string
	limits   outbox.Limits
	subjects []string // what the stream listens to; nil: it takes every subject of the template

	serverBytes, streamBytes int    // max_payload, and max_msg_size or 0
	addSubjects              string // the fix that makes the stream take every subject of the template
}

// Rules returns the limits on size and subject by which [Rules.Judge] tells whether the stream can store an event of a
// template, and the fix for a subject that it does not take. maxPayload is the server's limit for a message, and
// originBytes the length of the origin in each message.
func (s State) Rules(template outbox.Template, maxPayload int64, originBytes int) Rules {
	r := Rules{stream: s.Name, limits: outbox.Limits{MessageBytes: int(maxPayload), OriginBytes: originBytes}, subjects: s.Subjects}
	r.serverBytes = int(maxPayload)
	r.streamBytes = int(max(s.MaxMsgSize, 0))
	if r.streamBytes > 0 {
		r.limits.MessageBytes = min(r.serverBytes, r.streamBytes)
	}
	switch pattern, err := Pattern(template.String()); {
	case err != nil:
		r.addSubjects = "add the event's subject to the subjects of stream " + s.Name
	case Covered(s.Subjects, pattern):
		r.subjects = nil // the stream takes every subject of the template, so Judge need not check them
	default:
		r.addSubjects = s.addSubject(pattern)
	}
	return r
}

// Judge returns an *outbox.PoisonError if the stream can never store an event, as far as relay can tell without sending
// it.
func (r Rules) Judge(ev *outbox.Event) error {
	if err := ev.Check(r.limits); err != nil {
		if poison, is := errors.AsType[*outbox.PoisonError](err); is {
			poison.Fix = r.admit(poison.MessageBytes)
		}
		return err
	}
	if len(r.subjects) > 0 && !Covered(r.subjects, ev.Subject) {
		poison := ev.Poison(fmt.Sprintf("stream %s takes %s only", r.stream, strings.Join(r.subjects, ", ")))
		poison.Part = outbox.PartSubject
		poison.Fix = r.addSubjects
		return poison
	}
	return nil
}

// admit returns the steps that raise each limit which a message of this size exceeds.
func (r Rules) admit(size int) string {
	var steps []string
	if r.serverBytes > 0 && size > r.serverBytes {
		steps = append(steps, fmt.Sprintf("raise max_payload to at least %d in the configuration of every NATS server", size))
	}
	if r.streamBytes > 0 && size > r.streamBytes {
		steps = append(steps, "nats stream edit "+quote.Shell(r.stream)+" --max-msg-size=-1")
	}
	return strings.Join(steps, "\n")
}
