package inbox

import (
	"context"
	"slices"

	"github.com/nats-io/nats.go/jetstream"
)

// witnesses is what countMissing needs of JetStream and the database. A session implements it, and so does the model
// of a takeover in the tests.
type witnesses interface {
	consumerInfo(ctx context.Context) (*jetstream.ConsumerInfo, error)
	// recorded returns the events that some session has processed, set aside or held, each with the outcome of this
	// further delivery.
	recorded(ctx context.Context, events []*delivery) (map[*delivery]Outcome, error)
	// dismiss reports and acks such events.
	dismiss(ctx context.Context, recorded map[*delivery]Outcome)
}

// countMissing returns how many of the events that have no ack do not wait in the lanes, and the consumer's state at
// that count. It returns too few only if somebody has deleted a waiting event from the stream (I18). The lanes must be
// paused.
//
// JetStream tells only how many events have no ack, and not which. An event in the lanes may not be among them: an
// earlier session can have acked it since its delivery, and it would then hide a missing one. But every session records
// an event in the database before it acks. So if the database has no record after JetStream's answer, the event had no
// ack at that answer. The recorded events leave the lanes and are acked, and then the count begins anew.
//
// An event that a worker has counts as missing until its ack. One that is first delivered after the answer counts on
// neither side.
func countMissing(ctx context.Context, l *lanes, w witnesses) (int, *jetstream.ConsumerInfo, error) {
	for {
		info, err := w.consumerInfo(ctx)
		if err != nil {
			return 0, nil, err
		}
		waiting := slices.DeleteFunc(l.idle(), func(d *delivery) bool { return !mayAwaitAck(d, info) })
		recorded, err := w.recorded(ctx, waiting)
		if err != nil {
			return 0, nil, err
		}
		if len(recorded) == 0 {
			return info.NumAckPending - len(waiting), info, nil
		}
		for d := range recorded {
			l.remove(d)
		}
		w.dismiss(ctx, recorded)
	}
}

// mayAwaitAck reports whether an event lies in the range of those that JetStream has counted in info. One below the ack
// floor can lack a record, because JetStream takes a message that has expired for acked.
func mayAwaitAck(d *delivery, info *jetstream.ConsumerInfo) bool {
	return d.StreamSequence > info.AckFloor.Stream && d.StreamSequence <= info.Delivered.Stream
}
