package publisher

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// epoch is one unbroken run of publishing on one connection, from the stream's last sequence L. The fields up to heard
// belong to the loop. Answers arrive on a goroutine of the client library, which only moves the counters further down.
type epoch struct {
	link     *link
	sub      *nats.Subscription
	protocol protocol
	// base turns a message's number in the epoch, from 1, into its sequence: a message that is acked and not counted
	// is at base + its number. It begins as L or anyPlace. receive may change it, but only before an ack that the loop
	// has to wait for.
	base     uint64
	message  message
	sent     uint64 // messages that were handed to the connection
	asked    uint64 // answers that the server owes for them, in total: a batch has only one
	counted  uint64 // acked messages that the loop has taken out of the window
	disputed uint64 // up to this sequence, a fast-ingest batch may have skipped a duplicate silently
	warned   bool   // the ack in otherDomain has been logged
	heard    uint64 // answered + reports at the last call of progressed

	reply  string // the subject of answers, or its prefix
	name   string // a prefix for the ids of batches, which no other epoch has
	reader *stream.Reader
	spawn  func(request func(context.Context)) // runs a request beside the loop, until the epoch ends
	cancel context.CancelFunc
	parser *ackParser
	wake   func()
	wakeAt atomic.Uint64 // wake the loop when so many messages are acked

	acked       atomic.Uint64              // messages that are known to be stored, in order
	otherDomain atomic.Pointer[EpochError] // the first ack from another JetStream domain
	answered    atomic.Uint64              // acks and refusals, out of asked
	reports     atomic.Uint64              // other signs of progress, which also delay the ack timeout
	failed      atomic.Pointer[EpochError] // the first failure; no ack counts after it

	settled bool // no answer can arrive any more; only settle uses it
}

// never is a wakeAt that acked does not reach.
const never = ^uint64(0)

// anyPlace is the base of an epoch whose first message is stored at the end of the stream, wherever that is. The ack
// tells L.
const anyPlace = ^uint64(0)

// newEpoch begins an epoch in the stream of r, with the protocol that choose returns. It subscribes to a new inbox for
// the answers, and registers the epoch with the link, so that a fault of the connection fails it. base is the sequence
// after which its messages go, or anyPlace, and wake wakes the loop.
func newEpoch(
	l *link, base uint64, origin string, r *stream.Reader, wake func(), choose func(*epoch) protocol,
) (*epoch, error) {
	ctx, cancel := context.WithCancel(context.Background())
	inbox := l.nc.NewInbox() // of this epoch alone: answers to an earlier epoch cannot arrive here
	uniqueToken := inbox[strings.LastIndexByte(inbox, '.')+1:]
	e := &epoch{
		link: l, base: base, reply: inbox + ".a", name: uniqueToken + "-",
		reader: r, parser: newAckParser(r.Stream.Name, r.Stream.Domain), wake: wake,
		spawn: func(request func(context.Context)) { go request(ctx) }, cancel: cancel,
	}
	e.wakeAt.Store(never)
	e.message.init(e.reply, origin)
	e.protocol = choose(e)
	if err := e.subscribe(inbox); err != nil {
		cancel()
		return nil, fmt.Errorf("subscribe to the answers: %w", err)
	}
	l.epoch.Store(e)
	if l.dead.Load() { // the fault came before the link knew of the epoch
		closed := nats.ErrConnectionClosed
		e.fail(&EpochError{Code: finding.Connection, Text: closed.Error(), cause: closed})
	}
	return e, nil
}

// subscribe hands the answers in the inbox to the protocol. The client library must drop none, so their queue has no
// limit.
func (e *epoch) subscribe(inbox string) error {
	sub, err := e.link.nc.Subscribe(inbox+".>", e.protocol.receive)
	if err != nil {
		return err
	}
	e.sub = sub
	return sub.SetPendingLimits(-1, -1)
}

// drained reports whether nothing is in flight: the loop has counted an ack for each message.
func (e *epoch) drained() bool { return e.sent == e.counted }

// fenced returns the next message, with the stream fence.
func (e *epoch) fenced(ev *outbox.Event) *nats.Msg {
	if e.base != anyPlace {
		e.message.expect(e.base + e.sent)
	}
	return e.message.of(ev)
}

// publish sends the next message. answered means that the server owes an answer to it.
func (e *epoch) publish(m *nats.Msg, ev *outbox.Event, answered bool) error {
	if err := e.link.nc.PublishMsg(m); err != nil {
		return publishError(err, ev)
	}
	e.sent++
	if answered {
		e.asked++
	}
	return nil
}

// progressed reports whether an answer has arrived since the last call.
func (e *epoch) progressed() bool {
	before := e.heard
	e.heard = e.answered.Load() + e.reports.Load()
	return e.heard > before
}

// fromOtherDomain reports whether an answer is from another JetStream domain. This stream may still give its own.
func (e *epoch) fromOtherDomain(failure *EpochError) bool {
	otherDomain := failure != nil && failure.otherDomain
	if otherDomain && e.otherDomain.CompareAndSwap(nil, failure) {
		e.wake()
	}
	return otherDomain
}

// misplaced returns a failure unless seq, from the ack of the epoch's n-th message, is the predicted sequence base+n.
// An epoch whose base is anyPlace has no prediction yet, so its first ack sets the base.
func (e *epoch) misplaced(n, seq uint64) *EpochError {
	if e.base == anyPlace {
		e.base = seq - n
	}
	if seq != e.base+n {
		return &EpochError{
			Code: finding.Sequence, Text: fmt.Sprintf("stored at sequence %d, predicted was %d", seq, e.base+n),
		}
	}
	return nil
}

// answer takes the answer that the server owed for the messages up to n.
func (e *epoch) answer(n uint64, failure *EpochError) {
	if failure == nil {
		e.ack(n)
	}
	e.answered.Add(1)
	if failure != nil {
		e.fail(failure)
	}
}

// ack counts the epoch's first n messages as stored, unless the epoch has failed. It wakes the loop, once, when n
// reaches the number that the loop waits for (wakeAt).
func (e *epoch) ack(n uint64) {
	if e.failed.Load() != nil {
		return
	}
	e.acked.Store(n)
	if n >= e.wakeAt.Load() {
		e.wakeAt.Store(never)
		e.wake()
	}
}

// broken fails the epoch if err is an error of the connection, and returns any other error.
func (e *epoch) broken(err error) error {
	if failure, is := errors.AsType[*EpochError](err); is {
		e.link.dead.Store(true) // a part of the message may have been written
		e.fail(failure)
		return nil
	}
	return err
}

// fail ends the epoch. Only the first failure counts.
func (e *epoch) fail(failure *EpochError) {
	if e.failed.CompareAndSwap(nil, failure) {
		e.wake()
	}
}

// settle waits until all answers to an ended epoch have arrived, so that the L which the stream's leader tells next
// includes the messages that they are about. If an answer never arrives, settle gives up after settleTimeout, and the
// fence protects the order. The epoch takes no answers afterwards.
func (e *epoch) settle(ctx context.Context) {
	if e.settled {
		return
	}
	const poll = time.Millisecond // polling is good enough here: epochs seldom end
	limit := time.NewTimer(settleTimeout)
	defer limit.Stop()
	tick := time.NewTicker(poll)
	defer tick.Stop()
	failure := e.failed.Load()
	over := failure != nil && failure.final // final: no further answer will come
	for !over && e.answered.Load() < e.asked && !e.link.dead.Load() {
		select {
		case <-ctx.Done():
			return // the next Resume continues
		case <-limit.C:
			over = true
		case <-tick.C:
		}
	}
	e.settled = true
	_ = e.sub.Unsubscribe() // fails only on a connection that is gone
}

const settleTimeout = 2 * time.Second

// alone reports whether exactly one message is without an ack, so that the refusal certainly means that one. Call it
// once the epoch has settled.
func (e *epoch) alone() bool {
	return e.answered.Load() >= e.asked && e.sent-e.acked.Load() == 1
}

// streamKnown reports whether relay knows, without reading the stream, what the epoch has stored: each message was
// acked, apart from at most one, which JetStream has answered as a duplicate.
func (e *epoch) streamKnown() bool {
	failure := e.failed.Load()
	if failure == nil {
		return e.acked.Load() == e.sent
	}
	return failure.duplicate && e.alone()
}

// end detaches the epoch from its connection. Answers still arrive until the epoch has settled.
func (e *epoch) end() {
	e.cancel()
	e.link.epoch.CompareAndSwap(e, nil)
}
