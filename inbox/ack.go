package inbox

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const ackTimeout = 5 * time.Second

// ack tells JetStream that the events are done. JetStream processes the acks of a connection in their order, so the
// confirmation of the last one stands for all. An ack that is lost costs a delivery without effect.
func (s *session) ack(ctx context.Context, batch []*delivery) {
	last := batch[len(batch)-1]
	for _, d := range batch[:len(batch)-1] {
		_ = d.msg.Ack()
	}
	err := last.confirmedAck(ctx)
	if err == nil {
		return
	}
	log := s.failureLog(last, err).With("reason", err)
	if s.acksAreIgnored(ctx, last) {
		log.Error("JetStream gets no acks and delivers every event again and again: allow this NATS user to publish to the ack_subject",
			"ack_subject", last.ackSubject())
		return
	}
	log.Warn("an ack was not confirmed: the event may be delivered again, without a second effect")
}

// acksAreIgnored tells a missing permission from an unreachable broker after an ack has failed. It reports whether
// JetStream answers another request, while a second ack of the event times out.
func (s *session) acksAreIgnored(ctx context.Context, d *delivery) bool {
	if _, err := s.consumer.Info(ctx); err != nil {
		return false
	}
	return errors.Is(d.confirmedAck(ctx), context.DeadlineExceeded)
}

// confirmedAck acks the event and waits for JetStream's confirmation.
func (d *delivery) confirmedAck(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	if err := d.msg.DoubleAck(ctx); !errors.Is(err, jetstream.ErrMsgAlreadyAckd) {
		return err
	}
	return nil
}

// ackSubject returns the wildcard for the acks of this consumer. They begin with $JS.ACK.<stream>.<consumer>, or, if a
// newer server is configured so, with $JS.ACK.<domain>.<account>.<stream>.<consumer>. Permission for one form does not
// include the other.
func (d *delivery) ackSubject() string {
	const (
		oldTokens = 9 // in a whole subject of the first form
		oldPrefix = 4 // tokens up to the consumer's name, in the first form
		newPrefix = 6 // likewise, in the second form
	)
	tokens := strings.Split(d.msg.Reply(), ".")
	prefix := min(newPrefix, len(tokens))
	if len(tokens) == oldTokens {
		prefix = oldPrefix
	}
	return strings.Join(tokens[:prefix], ".") + ".>"
}
