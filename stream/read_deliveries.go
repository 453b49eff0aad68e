package stream

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// deliveries pulls the messages of a scan's consumer, in order and without a gap. It must not be shared.
//
// The iterators of nats.go cannot do that. They take any message with a header Status and no payload for a status
// message of the server, and this consumer delivers no payloads.
type deliveries struct {
	conn      *nats.Conn
	subject   string // of pull requests
	inbox     *nats.Subscription
	arrived   chan *nats.Msg
	closed    chan nats.Status
	batch     uint64 // the most messages that are requested and not yet read
	requested uint64 // messages, by all pull requests so far
	read      uint64 // messages so far, and so the consumer's sequence of the last one
}

// subscribe opens an inbox for the messages of a scan's consumer. None is requested before the first call of next.
func (r *Reader) subscribe(consumer *jetstream.ConsumerInfo) (*deliveries, error) {
	batch := scanBatch
	if most := consumer.Config.MaxRequestBatch; most > 0 { // the server's max_request_batch
		batch = min(batch, most)
	}
	arrived := make(chan *nats.Msg, batch+1) // and a status message
	inbox, err := r.Conn.ChanSubscribe(r.Conn.NewInbox(), arrived)
	if err != nil {
		return nil, err
	}
	return &deliveries{
		conn:    r.Conn,
		subject: apiPrefix(r.Domain) + "CONSUMER.MSG.NEXT." + r.Stream.Name + "." + consumer.Name,
		inbox:   inbox,
		arrived: arrived,
		closed:  r.Conn.StatusChanged(nats.CLOSED),
		batch:   uint64(batch),
	}, nil
}

func (d *deliveries) stop() {
	d.conn.RemoveStatusListener(d.closed)
	_ = d.inbox.Unsubscribe() // it fails only if the connection is closed
}

// next returns the next message. After an error the consumer is of no more use.
func (d *deliveries) next(ctx context.Context) (*nats.Msg, *nats.MsgMetadata, error) {
	if err := d.request(); err != nil {
		return nil, nil, err
	}
	var raw *nats.Msg
	select {
	case raw = <-d.arrived:
	case <-d.closed:
		return nil, nil, nats.ErrConnectionClosed
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}
	if raw.Reply == "" { // every stored message has the subject for its ack
		return nil, nil, fmt.Errorf("%w: the server answers %s %s", errScanStalled, header(raw.Header, "Status"), header(raw.Header, "Description"))
	}
	about, err := raw.Metadata()
	if err != nil {
		return nil, nil, err
	}
	d.read++
	if about.Sequence.Consumer != d.read {
		return nil, nil, fmt.Errorf("%w: its delivery %d was lost", errScanStalled, d.read)
	}
	return raw, about, nil
}

// request asks for more messages when half of the batch has been read, so that the server need not wait for the reader.
func (d *deliveries) request() error {
	outstanding := d.requested - d.read
	if outstanding > d.batch/2 {
		return nil
	}
	more := d.batch - outstanding
	d.requested += more
	// A request that waits for ever can keep the consumer from expiring after this process has died.
	const expires = 30 * time.Second
	return d.conn.PublishRequest(d.subject, d.inbox.Subject, fmt.Appendf(nil, `{"batch":%d,"expires":%d}`, more, expires))
}
