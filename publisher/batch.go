package publisher

import (
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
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
	finished    uint64                     // the number of the last batch with a final answer; only for receive
}

const (
	maxBatch = 4096 // messages: half the default window, so that relay reads the next ones meanwhile
	// lapse is the pause after which an open batch is left to expire; servers keep it for 10 s by default. To end it
	// would take an empty message, which plain subscribers see.
	lapse = 5 * time.Second
	// batchPatience is the silence, beyond two round trips, after which relay asks for the ack of a batch.
	batchPatience = 250 * time.Millisecond
)

// room reports whether a message may be sent now: into the open batch, or as the first of the next batch. After a
// refusal none may. A standing batch, whose progress is learned by reading the stream's last message, has room while it
// is not too far ahead of those reads.
func (b *batches) room() bool {
	if b.refused.Load() != nil {
		return false
	}
	if unseen := b.progress.unseen; b.standing && len(unseen) > 0 {
		// A read queues behind the messages that no read has shown yet, so their bytes are bounded.
		unseenBytes := b.bytes - unseen[0].offset
		return unseenBytes < 2*b.maxBytes
	}
	return b.size > 0 || b.placed.Load() == b.sent // a batch is open, or none is in flight
}

// send publishes an event as the next message of the open fast-ingest batch, or begins a batch with it. The reply
// subject tells the server the message's batch, its number there, and whether it ends the batch. Only such a message
// gets an ack.
func (b *batches) send(o outgoing) error {
	ev := o.event
	large := b.tooLargeToRead(ev)
	if large && b.progress.asking > 0 { // a request for the stream's last message is under way, and could meet this one
		return errNotYet
	}
	if b.size == 0 || o.idle >= lapse { // after such a pause an open batch is left to expire
		b.beginBatch()
	}
	ends, standing := b.shape(o, large)
	m := b.fenced(ev)
	m.Reply = b.replies.message(b.size+1, ends)
	if ends {
		b.due.Store(b.sent + 1) // before publish, since the ack arrives on another goroutine
	}
	if err := b.publish(m, ev, ends); err != nil {
		return err
	}
	b.noteSent(&o, standing, large)
	if ends {
		b.endBatch(o.now)
		return nil
	}
	b.notePlacement(o)
	b.size++
	b.bytes += ev.Size()
	return nil
}

// tooLargeToRead reports whether the event's message must not be read back: the answer would close the connection of a
// leaf node.
func (b *batches) tooLargeToRead(ev *outbox.Event) bool {
	size := ev.Size() + len(ev.AggregateID) + len(ev.Sequence) // Size leaves out those two headers
	return !b.reader.Stream.Small(size)
}

// beginBatch makes the next message the first one of a new batch.
func (b *batches) beginBatch() {
	b.size = 0
	b.replies.begin(b.reply, b.name)
	b.bytes = 0
	b.endedAt = time.Time{}
}

// noteSent keeps what ask needs to end the batch, and what shape, room and flush need to know about the message that
// was just sent. b.size does not count that message yet.
func (b *batches) noteSent(o *outgoing, standing, large bool) {
	b.replies.lastNumber = b.size + 1
	b.subject = o.event.Subject
	b.probed = o.read
	b.standing = standing
	b.large = large
}

// endBatch notes that the batch has had its last message, so that its ack replaces the progress reads.
func (b *batches) endBatch(now time.Time) {
	b.size = 0
	b.endedAt = now
	b.progress.unseen = nil
}

// shape decides what the next message does to its batch. ends means that the message ends the batch. standing means
// that the batch stays open even if no event follows at once, and that reads of the stream's last message (progress
// reads) replace its ack. With neither, the next event follows at once. large means that the message is too large to be
// read back across a leaf node.
func (b *batches) shape(o outgoing, large bool) (ends, standing bool) {
	// b.probed is the newest event that relay had read when it last sent a message. A newer event that would begin a
	// batch goes alone: another writer may have used its id since, and only a batch of one reports a duplicate before
	// later events are stored.
	probe := b.size == 0 && o.ordinal > b.probed
	// A message that cannot be read back ends its batch, since the ack proves the last one. That is a large message, or
	// any message while earlier read-backs wait for JetStream's API (doubts). The message after a large one (b.large)
	// ends its batch too: a progress read could find the large one at the end of the stream.
	unreadable := large || b.large || b.doubts.any()
	if probe || unreadable {
		return true, false
	}
	if b.staysOpen(o.event) {
		return false, true
	}
	// A batch has at most one message more than the epoch has placed in the stream, so batches double from one message
	// on: a wrong L costs one refusal, and a full stream refuses few messages. b.size does not count this message yet.
	full := b.size >= min(b.placed.Load(), maxBatch-1) || b.bytes+o.event.Size() >= b.maxBytes
	return !o.more || full, false
}

// notePlacement records the predicted sequence (placement) of the message that was just sent. The message does not end
// its batch, so no ack will prove that sequence: the server may skip it silently as a duplicate. The placement is
// queued for a read-back if the message is the first in flight, or if the [readBackScope] covers it.
func (b *batches) notePlacement(o outgoing) {
	pl := placement{seq: b.base + b.sent, id: o.event.ID, event: identityOf(o.event)}
	firstInFlight := b.placed.Load()+1 == b.sent
	if firstInFlight || b.scope.covers(o.event.Size(), o.pendingBytes, o.now) {
		b.placements = append(b.placements, pl)
	}
	if b.standing { // reads of the stream's last message look for this one
		b.progress.follow(unseen{placement: pl, offset: b.bytes}, o.now)
	}
	b.disputed = pl.seq // after a failure, Resume looks for skipped duplicates up to here
}

// flush ends a batch whose next message was announced and has not come. A standing batch stays open.
func (b *batches) flush() error {
	if b.size == 0 || b.standing {
		return nil
	}
	return b.ask()
}

// ask makes the server answer for the batch in flight, by sending an empty message that ends the batch and is not
// stored. If the batch is still open, ask closes it, and its ack becomes due. If it was ended before and the server has
// answered already, the server no longer knows the batch and answers with an error.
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

// receive handles the server's answer about a batch. An ack at the predicted sequence moves b.placed to the batch's
// end; prove counts those messages as stored later, after their read-back. A refusal is only kept in b.refused: tend
// fails the epoch with it, once the messages that were placed before it count as stored.
func (b *batches) receive(m *nats.Msg) {
	if underway(m.Data) { // a flow report only delays the ack timeout
		b.reports.Add(1)
		return
	}
	seq, failure := b.parser.parse(m)
	batch := batchOf(m.Subject)
	repeated := batch <= b.finished // a batch that ask has asked about gets further answers after its final one
	if b.fromOtherDomain(failure) || repeated {
		return
	}
	due := b.due.Load()
	if failure == nil {
		failure = b.misplaced(due, seq)
	}
	if !premature(m.Data) { // this is the batch's final answer, not the notice that it ends early
		b.finished = batch
		b.answered.Add(1)
	}
	if failure != nil {
		b.refused.CompareAndSwap(nil, failure) // only the first refusal is kept
	} else if b.refused.Load() == nil { // no ack counts after a refusal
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

// tend does what is due at each turn of the loop. It measures the round trip, follows an open batch (watch), and counts
// the placed messages as stored (prove); a message is placed once it or a later one was seen at its predicted sequence.
// Then it fails the epoch if a refusal waits and all placed messages are counted, or asks for an ack that is overdue.
// The server was last heard at the time heard.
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

// tendAt returns when tend has work even if no answer arrives: the next read of the stream's last message, or asking
// for an overdue ack, whichever is first. It is zero if no sent message waits for either. The server was last heard at
// the time heard.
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
