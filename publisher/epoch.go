package publisher

import (
	"context"
	"fmt"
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
	link    *link
	sub     *nats.Subscription
	base    uint64 // L; message i of the epoch is stored at L + i, or not at all; or anyPlace
	message message
	batches *batches // nil: each message has its own ack
	sent    uint64   // messages
	asked   uint64   // answers that the server owes for them
	counted uint64   // acked messages that the loop has taken out of the window
	probed  uint64   // events up to this ordinal were read before the last batch was sent
	claims  []claim  // of the open batch
	warned  bool     // the log has stray
	heard   uint64   // answers that the loop knew of when it last looked

	reader *stream.Reader
	cancel context.CancelFunc // ends an audit
	parser *ackParser
	wake   func()
	wakeAt atomic.Uint64 // wake the loop when so many messages are acked

	// acked counts the messages that were acked in order, each at its predicted sequence. It never moves once failed is
	// set.
	acked    atomic.Uint64
	placed   atomic.Uint64              // like acked, but moves before the audit of a batch
	unproven atomic.Pointer[[]claim]    // of the batch in flight
	stray    atomic.Pointer[EpochError] // the first ack from another JetStream domain
	due      atomic.Uint64              // the value of acked after the ack of the batch in flight
	answered atomic.Uint64              // acks and refusals, out of asked
	reports  atomic.Uint64              // reports about the progress of a batch
	failed   atomic.Pointer[EpochError]
	done     uint64 // the last batch that had its answer; only receive uses it

	settled bool // no answer can arrive any more; only settle uses it
}

// never is a wakeAt that acked does not reach.
const never = ^uint64(0)

// anyPlace is the base of an epoch whose first message is stored at the end of the stream, wherever that is. The ack tells
// L.
const anyPlace = ^uint64(0)

// newEpoch begins an epoch in the stream of r. batchBytes bounds a batch; 0: the stream takes none.
func newEpoch(l *link, base uint64, origin string, batchBytes int, r *stream.Reader, wake func()) (*epoch, error) {
	ctx, cancel := context.WithCancel(context.Background())
	e := &epoch{link: l, base: base, reader: r, cancel: cancel, parser: newAckParser(r.Stream.Name, r.Stream.Domain), wake: wake}
	e.wakeAt.Store(never)
	inbox := l.nc.NewInbox() // of this epoch alone: answers to an earlier epoch cannot arrive here
	answers := inbox
	if batchBytes > 0 {
		e.batches = newBatches(inbox, batchBytes)
		answers = inbox + ".>"
	}
	sub, err := l.nc.Subscribe(answers, func(m *nats.Msg) { e.receive(ctx, m) })
	if err == nil {
		err = sub.SetPendingLimits(-1, -1)
	}
	if err != nil {
		cancel()
		return nil, fmt.Errorf("subscribe to the answers: %w", err)
	}
	e.sub = sub
	e.message.init(inbox, origin)
	l.epoch.Store(e)
	if l.dead.Load() { // the fault came before the link knew of the epoch
		e.fail(&EpochError{Code: finding.Connection, Text: nats.ErrConnectionClosed.Error(), cause: nats.ErrConnectionClosed})
	}
	return e, nil
}

// room reports whether a message may be sent now. At first one message is in flight, then twice as many at each turn:
// so a wrong base costs one refusal, and a full stream refuses few messages.
func (e *epoch) room() bool {
	if e.batches != nil {
		return e.placed.Load() == e.sent || e.batches.size > 0
	}
	return e.sent-e.counted <= e.counted
}

// follows reports whether the batch may have a message behind the event with this ordinal. An event that is newer than
// the last batch goes alone: another writer may have used its id since, and only a batch of one reports a duplicate
// before later events are stored.
func (e *epoch) follows(ev *outbox.Event, ordinal uint64) bool {
	return e.batches != nil && (e.batches.size > 0 || ordinal <= e.probed) && e.batches.room(ev, e.placed.Load()+1)
}

// send publishes an event at the next predicted sequence. last ends the batch; without batches it is true for each
// message. The error is an *outbox.PoisonError or an *EpochError.
func (e *epoch) send(ev *outbox.Event, last bool) error {
	m := e.message.of(ev, e.base+e.sent)
	switch {
	case e.base == anyPlace:
		delete(m.Header, nats.ExpectedLastSeqHdr)
	case e.sent == 1:
		m.Header[nats.ExpectedLastSeqHdr] = e.message.expected
	}
	if e.batches != nil {
		m.Reply = e.batches.next(last)
	}
	if last {
		e.await(e.sent + 1)
	}
	if err := e.link.nc.PublishMsg(m); err != nil {
		return publishError(err, ev)
	}
	e.sent++
	if last {
		e.asked++
	}
	if e.batches != nil {
		e.batches.add(ev, last)
	}
	return nil
}

// await tells receive what the next ack of a batch stands for. Call it before the end of the batch is sent.
func (e *epoch) await(due uint64) {
	if len(e.claims) > 0 {
		e.unproven.Store(new(e.claims))
		e.claims = nil
	}
	e.due.Store(due)
}

// flush ends an open batch whose next message could not be sent.
func (e *epoch) flush() error {
	if e.batches == nil || e.batches.size == 0 {
		return nil
	}
	e.batches.size = 0
	e.await(e.sent)
	e.asked++
	return e.ask()
}

// ask asks for the answer to the batch in flight, for the first time or once more.
func (e *epoch) ask() error {
	if err := e.link.nc.PublishMsg(e.batches.ask()); err != nil {
		return &EpochError{Code: finding.Connection, Text: err.Error(), cause: err}
	}
	return nil
}

// progressed reports whether an answer has arrived since the last call.
func (e *epoch) progressed() bool {
	before := e.heard
	e.heard = e.answered.Load() + e.reports.Load()
	return e.heard > before
}

// receive takes an answer of the server, on a goroutine of the client library.
func (e *epoch) receive(ctx context.Context, m *nats.Msg) {
	if underway(m.Data) {
		e.reports.Add(1)
		return
	}
	seq, failure := e.parser.parse(m)
	if failure != nil && failure.stray { // no answer of this stream, which may still give one
		if e.stray.CompareAndSwap(nil, failure) {
			e.wake()
		}
		return
	}
	acked := e.acked.Load()
	next := acked + 1
	if e.batches != nil {
		batch := e.batches.of(m.Subject)
		switch {
		case batch <= e.done: // a second answer: the epoch asked more than once
			return
		case !premature(m.Data):
			e.done = batch
		}
		next = e.due.Load()
	}
	if failure == nil && e.base == anyPlace { // the loop does not look at base before it knows of this ack
		e.base = seq - next
	}
	if failure == nil && seq != e.base+next {
		failure = &EpochError{
			Code: finding.Sequence,
			Text: fmt.Sprintf("stored at sequence %d, predicted was %d", seq, e.base+next),
		}
	}
	if failure == nil && e.prove(ctx, next) {
		acked = next
		e.acked.Store(acked)
	}
	if e.batches == nil || !premature(m.Data) {
		e.answered.Add(1)
	}
	if failure != nil {
		e.fail(failure) // only the first one counts
	}
	if acked >= e.wakeAt.Load() {
		e.wakeAt.Store(never)
		e.wake()
	}
}

// prove reports whether the predicted ack of message n counts. The loop sends the next batch while this one is audited.
func (e *epoch) prove(ctx context.Context, n uint64) bool {
	claims := e.unproven.Swap(nil)
	e.placed.Store(n)
	if claims != nil {
		e.wake()
		e.audit(ctx, *claims, e.base+n)
	}
	return e.failed.Load() == nil
}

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
	for over := false; !over && e.answered.Load() < e.asked && !e.link.dead.Load(); {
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

// still reports whether the stream is known without reading it: each message was acked, apart from at most one whose id
// the stream knew.
func (e *epoch) still() bool {
	failure := e.failed.Load()
	return failure == nil && e.acked.Load() == e.sent || failure != nil && failure.known && e.alone()
}

// end detaches the epoch from its connection. Answers still arrive until the epoch has settled.
func (e *epoch) end() {
	e.cancel()
	e.link.epoch.CompareAndSwap(e, nil)
}
