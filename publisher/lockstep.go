package publisher

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/stream"
)

// lockstep is the protocol for a stream with other publishers: one message or one atomic batch is in flight. Either is
// stored at consecutive sequences, so the order needs no prediction and the ack places each event. A server that runs
// out of storage can keep only the beginning of a batch, without an answer: the next epoch finds that in the tail.
//
// A subject fence cannot be pipelined: it needs the sequence in the previous ack.
type lockstep struct {
	*epoch
	filter     string // of the subject fence; empty: none
	expected   uint64 // for the subject fence: the last sequence of the filter's subjects
	maxSize    uint64 // messages in an atomic batch; 1: no batches
	maxBytes   int
	aloneUntil time.Time // until then each message goes alone: see atomicPause

	id      string        // of the open batch
	size    uint64        // messages in the open batch; 0: none is open
	bytes   int           // of the open batch
	due     atomic.Uint64 // the value of acked after the next ack
	checked time.Time     // when the stream's leader was last asked for
	opening *EpochError   // the refusal of the open batch's first message; only receive uses it
}

const (
	headerSubjectSequence = "Nats-Expected-Last-Subject-Sequence"
	headerSubjectFilter   = "Nats-Expected-Last-Subject-Sequence-Subject"
	headerBatchID         = "Nats-Batch-Id"
	headerBatchSequence   = "Nats-Batch-Sequence"
	headerBatchCommit     = "Nats-Batch-Commit"

	openingSuffix = ".first"

	// lockstepBytes bounds what these headers need beyond a stream fence, without the filter.
	lockstepBytes = 160

	defaultMaxAtomic = 1000 // the server's default; it does not announce a lower limit
	leaderPatience   = 500 * time.Millisecond
)

// batchRole is what a message does to an atomic batch.
type batchRole int

const (
	// goesAlone is a plain message, not a batch of one: a single server stages even the smallest batch in files.
	goesAlone batchRole = iota
	opensBatch
	continuesBatch
	commitsBatch
)

// room reports whether a batch is open, or else nothing is in flight.
func (l *lockstep) room() bool { return l.size > 0 || l.counted == l.sent }

// roleOf decides whether the next message goes alone, or opens, continues or commits an atomic batch. A batch ends when
// no event follows at once, when it is full, or while batches are paused after a refusal (aloneUntil).
func (l *lockstep) roleOf(o outgoing) batchRole {
	// A batch has at most one message more than the epoch has stored so far. So batches double from one message on, and
	// an event that the server refuses is in the end sent alone, where the refusal can only mean that event.
	full := l.size+1 >= min(l.counted+1, l.maxSize) || l.bytes+o.event.Size() >= l.maxBytes
	first := l.size == 0
	last := !o.more || full || o.now.Before(l.aloneUntil)
	switch {
	case first && last:
		return goesAlone
	case first:
		return opensBatch
	case last:
		return commitsBatch
	}
	return continuesBatch
}

// send publishes an event with the headers of its role. Only a lone message and the commit of a batch get an ack.
func (l *lockstep) send(o outgoing) error {
	m := l.message.of(o.event)
	role := l.roleOf(o)
	switch role {
	case goesAlone:
		l.fence()
		m.Reply = l.reply
	case opensBatch:
		l.id = l.name + strconv.FormatUint(l.asked, 10) // asked grows with each batch, so the id is unique
		l.fence()
		l.joinBatch()
		m.Reply = l.reply + openingSuffix // only this answer tells why the server does not open a batch
	case continuesBatch:
		l.joinBatch()
		m.Reply = "" // if the server refuses this message, it refuses the commit, too
	case commitsBatch:
		l.joinBatch()
		l.message.add(headerBatchCommit, "1")
		m.Reply = l.reply
	}
	awaitsAck := role == goesAlone || role == commitsBatch
	if awaitsAck {
		l.due.Store(l.sent + 1) // before publish, since the ack arrives on another goroutine
	}
	if err := l.publish(m, o.event, awaitsAck); err != nil {
		return err
	}
	if awaitsAck {
		l.size = 0
		l.bytes = 0
		return nil
	}
	l.size++
	l.bytes += o.event.Size()
	return nil
}

// joinBatch adds the headers that make the present message the next one of the batch.
func (l *lockstep) joinBatch() {
	l.message.add(headerBatchID, l.id)
	l.message.add(headerBatchSequence, strconv.FormatUint(l.size+1, 10))
}

// fence adds the subject fence, if there is one, to a lone message or to the first one of a batch. All earlier messages
// of the epoch are acked by then, so the last of them is the last message of relay's subjects.
func (l *lockstep) fence() {
	if l.filter == "" || l.base == anyPlace { // no subject fence, or a repair's first message, which goes unfenced
		return
	}
	if l.sent > 0 { // for the first message, expected is what Resume has read from the stream
		l.expected = l.base + l.sent
	}
	l.message.add(headerSubjectSequence, strconv.FormatUint(l.expected, 10))
	l.message.add(headerSubjectFilter, l.filter)
}

// flush gives up a batch without a commit, which the server discards.
func (l *lockstep) flush() error {
	if l.size > 0 {
		l.fail(&EpochError{Code: finding.Gap, Text: "the client library refused a message of a batch", routine: true})
	}
	return nil
}

// receive handles the server's answer to the lone message or the atomic batch in flight: an ack counts its messages as
// stored, and a refusal fails the epoch. The answer to a batch's first message does neither: it is kept in l.opening,
// only as the cause of a refusal at the commit.
func (l *lockstep) receive(m *nats.Msg) {
	seq, failure := l.parser.parse(m)
	if strings.HasSuffix(m.Subject, openingSuffix) {
		l.opening = nil
		if failure != nil && failure.atomicRefused() {
			l.opening = failure
		}
		return
	}
	if l.fromOtherDomain(failure) {
		return
	}
	if failure != nil && failure.Refusal == codeAtomicIncomplete {
		// A batch that the server did not open is incomplete at its commit. The first refusal has the cause.
		failure = cmp.Or(l.opening, failure)
	}
	due := l.due.Load()
	if failure != nil {
		// A refusal by the subject fence need not mean another writer: relay's last message may have expired, or a
		// cluster may not yet have released the fence of the previous batch. So the next epoch may begin at once.
		failure.routine = failure.routine || failure.taken()
	} else {
		failure = l.place(m.Data, seq, due)
	}
	l.answer(due, failure)
}

// place checks an ack which says that the epoch's message number due, the last one in flight, is stored at seq. It
// returns a failure if the ack counts another number of messages than are in flight, or if seq is too low. Otherwise it
// sets base so that base+due is seq: other publishers may have written since the last ack.
func (l *lockstep) place(ack []byte, seq, due uint64) *EpochError {
	inFlight := due - l.acked.Load()
	otherCount := inFlight > 1 && !bytes.Contains(ack, fmt.Appendf(nil, `"count":%d`, inFlight))
	if inFlight == 0 || otherCount {
		return &EpochError{
			Code: finding.Answer, Text: fmt.Sprintf("the ack is not for the %d messages in flight", inFlight),
		}
	}
	if l.base != anyPlace && seq < l.base+due {
		return &EpochError{
			Code: finding.Sequence, Text: fmt.Sprintf("stored at sequence %d, but the stream was longer before", seq),
		}
	}
	l.base = seq - due
	return nil
}

// tend asks, beside the loop, who leads a replicated stream whose ack is overdue. If the leader has changed and the ack
// is still missing, it fails the epoch: the new leader knows nothing of the batch and will never answer. The server was
// last heard at the time heard.
func (l *lockstep) tend(now, heard time.Time) error {
	if at := l.tendAt(heard); at.IsZero() || now.Before(at) {
		return nil
	}
	l.checked = now
	due := l.sent
	r := l.reader
	l.spawn(func(ctx context.Context) {
		s, err := stream.Inspect(ctx, r.Conn, r.Domain, r.Stream.Name)
		if err == nil && s.Leader != r.Stream.Leader && l.acked.Load() < due {
			l.fail(&EpochError{Code: finding.Timeout, Text: "no answer, and the stream has a new leader", final: true})
		}
	})
	return nil
}

func (l *lockstep) tendAt(heard time.Time) time.Time {
	if l.reader.Stream.Replicas <= 1 || l.acked.Load() == l.sent {
		return time.Time{}
	}
	return later(heard, l.checked).Add(leaderPatience)
}
