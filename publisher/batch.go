package publisher

import (
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
)

// batches is the protocol for a stream fence with fast-ingest batches. The server stops a batch at the first message
// that it cannot store, so nothing is stored behind a gap, whoever else writes. That does not hold between two batches,
// so only one is in flight.
//
// Near the server a batch ends with the pending events, and its ack has the sequence of the last one. Far from it,
// waiting for that ack would leave the connection idle. So the batch stays open, and a read of the stream's last
// message takes the place of the ack: see [batchProgress]. Either proves the sequence of one message only; for those
// before it see [placement].
//
// A message therefore takes three steps. Each has a counter of the epoch's messages, and sent >= placed >= acked:
//
//	sent    the message is handed to the connection
//	placed  an ack or a progress read has shown this message, or a later one, at its predicted sequence
//	acked   the placements up to it are read back too, or left to [doubts], so its event may leave the window
type batches struct {
	*epoch
	scope      *readBackScope // the publisher's, so it outlives the epoch
	doubts     *doubts        // the publisher's, too
	deferAfter time.Duration  // the wait for a read-back before it is deferred; 0: the epoch ends instead
	maxBytes   int            // of a batch; one that stays open may have twice as many unseen: see room
	replies    batchReplies
	progress   batchProgress

	size       uint64      // messages in the open batch; 0: none is open
	bytes      int         // of the open batch
	standing   bool        // the open batch waits for further events, and progress reads replace its ack
	probed     uint64      // the newest event's ordinal when the last message was sent: see shape
	large      bool        // the last message cannot be read back: see [stream.State.Small]
	subject    string      // of the last message; ask sends the end of the batch there
	endedAt    time.Time   // when the batch in flight had its last message; zero once its round trip is taken
	askedAt    time.Time   // when tend last asked for an ack
	placements []placement // that are still to be read back, in the order of their sequences

	due         atomic.Uint64              // the value of placed after the ack of the batch in flight
	placed      atomic.Uint64              // moved by receive at an ack, and by watch at a progress read
	readingBack atomic.Bool                // a read-back runs, or prove has not yet taken its deferral
	deferred    atomic.Pointer[deferral]   // left by a read-back that got no answer, until prove takes it
	refused     atomic.Pointer[EpochError] // the first; it fails the epoch once all placed messages are acked
	done        uint64                     // the number of the last batch with a final answer; only for receive
}

const (
	maxBatch = 4096 // messages: half the default window, so that relay reads the next ones meanwhile
	// lapse is the pause after which an open batch is left to expire; servers keep it for 10 s by default. To end it
	// would take an empty message, which plain subscribers see.
	lapse = 5 * time.Second
	// batchPatience is the silence, beyond two round trips, after which relay asks for the ack of a batch.
	batchPatience = 250 * time.Millisecond
)

// room reports whether a message may be sent now: into the open batch, or as the first of the next batch.
func (b *batches) room() bool {
	if b.refused.Load() != nil {
		return false
	}
	if unseen := b.progress.unseen; b.standing && len(unseen) > 0 {
		// Progress reads queue behind the messages that no read has shown yet, so the bytes of those are bounded.
		unseenBytes := b.bytes - unseen[0].offset
		return unseenBytes < 2*b.maxBytes
	}
	return b.size > 0 || b.placed.Load() == b.sent // a batch is open, or none is in flight
}

// send publishes an event as the next message of the open batch, or begins a batch with it. The reply subject tells the
// server the message's batch, its number there, and whether it is the last one.
func (b *batches) send(o outgoing) error {
	ev := o.event
	size := ev.Size() + len(ev.AggregateID) + len(ev.Sequence) // Size leaves out those two headers
	large := !b.reader.Stream.Small(size)
	if large && b.progress.asking > 0 {
		// A request for the stream's last message is under way, and could meet this one, which no request may read.
		return errNotYet
	}
	if o.idle >= lapse { // the open batch, if there is one, is left to expire
		b.size = 0
	}
	if b.size == 0 {
		b.replies.begin(b.reply, b.name)
		b.bytes = 0
		b.endedAt = time.Time{}
	}
	last, standing := b.shape(o, large)
	m := b.fenced(ev)
	m.Reply = b.replies.message(b.size+1, last)
	if last {
		b.due.Store(b.sent + 1)
	}
	if err := b.publish(m, ev, last); err != nil {
		return err
	}
	b.replies.last = b.size + 1
	b.subject = ev.Subject
	b.probed = o.read
	b.standing = standing
	b.large = large
	if last {
		b.size = 0
		b.endedAt = o.now
		b.progress.unseen = nil
		return nil
	}
	b.notePlacement(o)
	b.size++
	b.bytes += ev.Size()
	return nil
}

// shape decides what becomes of the batch with the next message. last means that the message ends the batch. standing
// means that the batch stays open even if no event follows at once, and that progress reads replace its ack.
func (b *batches) shape(o outgoing, large bool) (last, standing bool) {
	// An event that is newer than the last batch goes alone: another writer may have used its id since, and only a
	// batch of one reports a duplicate before later events are stored.
	probe := b.size == 0 && o.ordinal > b.probed
	// A message that cannot be read back ends its batch, since the last one needs no read-back. That is a large
	// message, or any message while there are doubts, because then JetStream's API does not answer. The message after a
	// large one ends its batch too: a progress read could find the large one at the end of the stream.
	unreadable := large || b.large || b.doubts.any()
	if probe || unreadable {
		return true, false
	}
	if b.staysOpen(o.event) {
		return false, true
	}
	// Batches double from one message on: a wrong base costs one refusal, and a full stream refuses few messages.
	full := b.size >= min(b.placed.Load(), maxBatch-1) || b.bytes+o.event.Size() >= b.maxBytes
	return !o.more || full, false
}

// notePlacement is for a message that was just sent and does not end its batch: no ack will prove its sequence. The
// first message in flight is always read back, and any other if the [readBackScope] covers it.
func (b *batches) notePlacement(o outgoing) {
	pl := placement{b.base + b.sent, o.event.ID, identityOf(o.event)}
	firstInFlight := b.placed.Load()+1 == b.sent
	if firstInFlight || b.scope.covers(o.event.Size(), o.pendingBytes, o.now) {
		b.placements = append(b.placements, pl)
	}
	if b.standing {
		b.progress.follow(unseen{pl, b.bytes}, o.now)
	}
	b.disputed = pl.seq
}

// flush ends a batch whose next message was announced and has not come. A standing batch stays open.
func (b *batches) flush() error {
	if b.size == 0 || b.standing {
		return nil
	}
	return b.ask()
}

// ask ends the batch in flight, or asks once more for its ack. If that was sent already, the server no longer knows the
// batch and answers with an error.
func (b *batches) ask() error {
	if b.size > 0 {
		b.size = 0
		b.standing = false
		b.progress.unseen = nil
		b.due.Store(b.sent)
		b.asked++
	}
	if err := b.link.nc.PublishMsg(&nats.Msg{Subject: b.subject, Reply: b.replies.end()}); err != nil {
		return &EpochError{Code: finding.Connection, Text: err.Error(), cause: err}
	}
	return nil
}

// receive takes an answer about a batch. The expected ack places the batch's messages, and prove acks them later. A
// refusal is only noted: tend fails the epoch with it, once the messages that were placed before it are acked.
func (b *batches) receive(m *nats.Msg) {
	if underway(m.Data) {
		b.reports.Add(1)
		return
	}
	seq, failure := b.parser.parse(m)
	batch := batchOf(m.Subject)
	if b.fromOtherDomain(failure) || batch <= b.done { // a batch that was asked about has several answers
		return
	}
	due := b.due.Load()
	if failure == nil {
		failure = b.misplaced(due, seq)
	}
	if !premature(m.Data) {
		b.done = batch
		b.answered.Add(1)
	}
	// Only the first refusal is kept, and no ack counts after it.
	noEarlierRefusal := b.refused.CompareAndSwap(nil, failure)
	if noEarlierRefusal && failure == nil {
		b.placed.Store(due)
	}
	b.wake()
}

// measure takes the round trip of a batch that has had its ack.
func (b *batches) measure(now time.Time) {
	if !b.endedAt.IsZero() && now.After(b.endedAt) && b.placed.Load() == b.sent {
		b.progress.measured(now.Sub(b.endedAt))
		b.endedAt = time.Time{}
	}
}

// tend does what is due at each turn of the loop: it takes the progress reads, acks the placed messages, fails the
// epoch after a refusal, and asks for an ack that is overdue. The server was last heard at the time heard.
func (b *batches) tend(now, heard time.Time) error {
	b.measure(now)
	if b.watch(now) {
		heard = now
	}
	b.prove()
	if failure := b.refused.Load(); failure != nil && b.acked.Load() == b.placed.Load() {
		b.fail(failure)
		return nil
	}
	if b.placed.Load() == b.sent || now.Before(b.askAt(heard)) {
		return nil
	}
	// Nothing has moved for a while, and waiting may not help: a new leader of the stream does not know that a batch
	// has ended, and an open batch does not report a skipped duplicate. Asking for the ack gets an answer in both
	// cases.
	b.askedAt = now
	return b.ask()
}

// askAt returns when to ask for the ack of the batch in flight, if the server stays silent.
func (b *batches) askAt(heard time.Time) time.Time {
	return later(heard, b.askedAt).Add(batchPatience + 2*b.progress.roundTrip)
}

// tendAt returns when the next progress read or the question for the ack is due; zero if all messages are placed.
func (b *batches) tendAt(heard time.Time) time.Time {
	if b.placed.Load() == b.sent {
		return time.Time{}
	}
	at := b.askAt(heard)
	if next, due := b.progress.next(); due && next.Before(at) {
		return next
	}
	return at
}
