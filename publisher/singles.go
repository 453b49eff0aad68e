package publisher

import (
	"time"

	"github.com/nats-io/nats.go"
)

// singles is the protocol for a stream fence without batches: many messages in flight, each with its own ack.
//
// The fence refuses a message whose sequence is taken, but not the message after it. So the first message after a pause
// goes alone, and only a publisher that races with messages in flight can break their order.
type singles struct {
	*epoch
	probe uint64 // the number of the last message that went alone after a pause: later ones wait for its ack
}

// probeAfter is the pause after which a message goes alone. It is shorter than any repair, so the first message after a
// repair does.
const probeAfter = 10 * time.Millisecond

// room doubles the messages in flight at each turn: a wrong base costs one refusal, and a full stream refuses few
// messages.
func (s *singles) room() bool { return s.counted >= s.probe && s.sent-s.counted <= s.counted }

func (s *singles) send(o outgoing) error {
	err := s.publish(s.fenced(o.event), o.event, true)
	if o.idle >= probeAfter {
		s.probe = s.sent
	}
	return err
}

// receive handles the server's answer to the oldest message without an ack, since answers come in the order of the
// messages. An ack at the predicted sequence counts that message as stored. Any other answer fails the epoch, unless it
// is from another JetStream domain.
func (s *singles) receive(m *nats.Msg) {
	seq, failure := s.parser.parse(m)
	if s.fromOtherDomain(failure) {
		return
	}
	next := s.acked.Load() + 1
	if failure == nil {
		failure = s.misplaced(next, seq)
	}
	s.answer(next, failure)
}

func (*singles) flush() error               { return nil }
func (*singles) tend(_, _ time.Time) error  { return nil }
func (*singles) tendAt(time.Time) time.Time { return time.Time{} }
