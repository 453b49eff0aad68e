package publisher

import (
	"errors"
	"fmt"
	"runtime"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
	"github.com/relay/relay/stream"
)

// Publish sends pending events, as far as the epoch allows. It returns an *outbox.PoisonError for an event that can
// never be stored: the events before it are sent, and none after it. Publish ends the epoch if the rest of a long tail
// must be read first, or the stream must be asked again.
func (p *Publisher) Publish(now time.Time) error {
	e := p.epoch
	if e == nil {
		return nil
	}
	defer p.pass() // takes the oldest events out of the window if they were found in the stream or left out
	sentBefore := e.sent
	err := errors.Join(p.send(e, now), e.protocol.flush())
	if e.sent > sentBefore {
		runtime.Gosched() // lets the client library's flusher run: on one processor it could wait long for the loop
	}
	return e.broken(err) // an error of the connection fails the epoch instead, and Collect reports it
}

// send hands the unsent events of the window to the protocol, in their order, until one has to wait. If an event needs
// a new look at the stream, send ends the epoch once nothing is in flight. It returns the error of a poison event that
// may not be left out, or of the connection.
func (p *Publisher) send(e *epoch, now time.Time) error {
	w := p.window
	for w.sent < w.read && e.failed.Load() == nil {
		s := w.at(w.sent + 1)
		switch {
		case s.open(): // a Resume must first find out whether the stream has the event
			p.endIfDrained(e)
			return nil
		case s.done: // it is stored already, or left out
			w.sent++
			continue
		case !e.protocol.room():
			return nil
		}
		err := p.sendEvent(e, w.sent+1, now)
		switch {
		case err == nil:
			w.sent++
		case errors.Is(err, errNotYet):
			return nil
		case errors.Is(err, errOutdated): // it breaks rules that may have changed, so a Resume must ask for them
			p.endIfDrained(e)
			return nil
		// A poison event that is left out becomes done, and the next iteration passes over it.
		case !p.leftOut(s, err):
			return err
		}
	}
	return nil
}

// endIfDrained is for an event that cannot be sent before a Resume has asked the stream. The epoch ends once the
// messages before that event are acked; until then each Publish comes here again.
func (p *Publisher) endIfDrained(e *epoch) {
	if e.drained() {
		p.endEpoch()
	}
}

// sendEvent checks the event with this ordinal against the stream's rules, and hands it to the protocol. If the client
// library refuses the event, reject marks it as poison. The errors are those of check and protocol.send.
func (p *Publisher) sendEvent(e *epoch, ordinal uint64, now time.Time) error {
	if err := p.check(ordinal); err != nil {
		return err
	}
	w := p.window
	o := outgoing{
		event: &w.at(ordinal).event, ordinal: ordinal, read: w.read,
		more: p.sendable(ordinal + 1), pendingBytes: w.bytes, now: now,
	}
	if e.drained() { // nothing is in flight, so the ack timeout starts with this message
		o.idle = now.Sub(p.progress)
		p.progress = now
	}
	err := e.protocol.send(o)
	if poison, is := errors.AsType[*outbox.PoisonError](err); is {
		return p.reject(ordinal, poison.Reason)
	}
	return err
}

// sendable reports whether there is an event with this ordinal that can be sent in the same batch as the event before
// it.
func (p *Publisher) sendable(ordinal uint64) bool {
	if ordinal > p.window.read {
		return false
	}
	s := p.window.at(ordinal)
	return !s.open() && !s.done && p.check(ordinal) == nil
}

// pass takes the oldest events out of the window as long as they need no ack.
func (p *Publisher) pass() {
	w := p.window
	for w.stored < w.sent && w.at(w.stored+1).done {
		p.pop(w.at(w.stored + 1).sequence)
	}
}

// pop takes the oldest event out of the window, and reports it to Config.Stored with its sequence in the stream. If
// only a duplicate ack vouches for it (uncompared), Config.Duplicate gets it instead, if that is set. Sequence 0 means
// that the event was left out, and it is not reported.
func (p *Publisher) pop(sequence uint64) {
	s := p.window.at(p.window.stored + 1)
	tell := p.cfg.Stored
	if s.uncompared && p.cfg.Duplicate != nil {
		tell = p.cfg.Duplicate
	}
	if sequence != 0 && tell != nil {
		tell(&s.event, &p.stream, sequence)
	}
	p.window.pop()
}

// passFound takes the oldest events out of the window as long as they need not be sent.
func (p *Publisher) passFound() {
	w := p.window
	for w.sent < w.read && w.at(w.sent+1).done {
		w.sent++
	}
	p.pass()
}

// Collect applies the answers that have arrived: it lets the protocol do what is due, takes the acked events out of the
// window, and fails the epoch if the ack timeout has passed. If a fault has ended the epoch, Collect returns an
// *EpochError in a *finding.Error, once. A duplicate or a routine refusal is no fault: a Resume finds out more.
func (p *Publisher) Collect(now time.Time) error {
	e := p.epoch
	if e == nil {
		return nil
	}
	p.tendEpoch(e, now)
	failure := e.failed.Load() // read before the acks, so that the failure is about the oldest event without an ack
	acked := e.acked.Load()
	// A run of duplicates gets one line in the log. It is over when an event is acked, or none is pending.
	if acked > e.counted || p.window.stored == p.window.read {
		p.logDuplicates()
	}
	if acked > e.counted {
		p.countAcked(e, acked, now)
	}
	p.tendDoubts(e)
	if e.sent > e.counted && now.Sub(p.progress) >= p.cfg.AckTimeout {
		e.fail(&EpochError{Code: finding.Timeout, Text: fmt.Sprintf("no answer within %s", p.cfg.AckTimeout)})
	}
	p.warnOfOtherDomain(e)
	if failure == nil { // a failure since it was read, such as the timeout above, wakes the loop for the next call
		return nil
	}
	return p.abort(e, failure, now)
}

// tendEpoch restarts the ack timeout after an answer about messages in flight, and lets the protocol do what is due.
func (p *Publisher) tendEpoch(e *epoch, now time.Time) {
	// With nothing in flight, an answer is only the late count of an ack that was collected before.
	if e.progressed() && !e.drained() {
		p.progress = now
	}
	if e.failed.Load() == nil {
		_ = e.broken(e.protocol.tend(now, p.progress)) // tend's only errors are the connection's, which fail the epoch
	}
}

// warnOfOtherDomain logs, once in an epoch, that a stream in another JetStream domain has acked an event.
func (p *Publisher) warnOfOtherDomain(e *epoch) {
	if otherDomain := e.otherDomain.Load(); otherDomain != nil && !e.warned {
		e.warned = true
		p.log.Warn("a stream in another JetStream domain acks events: its acks do not count",
			"code", otherDomain.Code, "reason", otherDomain.Text, "fix", otherDomain.fix())
	}
}

// countAcked takes the events of the newly acked messages out of the window: those after the epoch's message number
// e.counted, up to number acked. The events between and directly after them that needed no message go too (pass).
func (p *Publisher) countAcked(e *epoch, acked uint64, now time.Time) {
	p.counts.Published += acked - e.counted
	for ; e.counted < acked; e.counted++ {
		p.pass()
		// The oldest event is now that of the next acked message.
		sequence := e.base + e.counted + 1
		if e.counted+1 == acked { // the last of them is the newest message that relay knows
			p.anchor = anchor{seq: sequence, key: stream.KeyOf(p.window.at(p.window.stored + 1).event.ID)}
		}
		if !p.popInDoubt(sequence) {
			p.pop(sequence)
		}
	}
	p.pass()
	p.noteAck(e.base+acked, now)
}

// noteAck records an acked sequence as the end of the stream that relay knows, and restarts the ack timeout.
func (p *Publisher) noteAck(sequence uint64, now time.Time) {
	p.last = sequence
	p.own = p.last
	p.acked = max(p.acked, p.last)
	p.progress = now
	p.retried = false // a routine refusal may again be retried without a pause
}

// abort ends an epoch that has failed, and prepares the next one for the cause. It sets p.suspect to the oldest event
// in flight, which a refusal is most likely about. It returns the error of Collect, which makes the caller pause, or
// nil if the next epoch may begin at once.
func (p *Publisher) abort(e *epoch, failure *EpochError, now time.Time) error {
	if failure.taken() || failure.duplicate { // both are signs of another writer, so read more messages back
		p.scope.contended = contendedFor
	}
	report := *failure
	p.suspect = p.oldestSent()
	p.describeFailure(e, &report)
	p.endEpoch()
	if err := p.noteStaged(&report); err != nil { // the stream's leader keeps the id of a refused message
		return err
	}
	if failure.Refusal == codeAtomicTooLarge || failure.Refusal == codeAtomicHeader {
		p.maxAtomic = max(1, (e.sent-e.counted)/2) // half of the refused batch
	}
	switch {
	case failure.atomicRefused(): // the server takes no atomic batch now, but lone messages
		p.pauseAtomic(failure, now)
		return nil
	case failure.routine && !p.retried: // a refusal of normal operation gets one retry, until the next ack
		p.retried = true
		return nil
	case failure.duplicate:
		p.noteDuplicate(failure.original)
		return nil
	}
	return &finding.Error{Code: report.Code, Err: &report, Fix: report.fix()}
}

// describeFailure completes the report of an epoch's failure for the operator. It adds the other writer of the stream,
// if one was seen, and the subject and id of p.suspect, the oldest event in flight (0: none).
func (p *Publisher) describeFailure(e *epoch, report *EpochError) {
	// The other writer was seen before the epoch began. If a message was stored since, that writer may have gone.
	if e.counted == 0 {
		report.otherWriter = p.otherWriter
	}
	if report.taken() && report.otherWriter == writerRepair {
		report.Text = "relay repair sends events, and this relay waits for its turn"
	}
	if p.suspect != 0 {
		ev := &p.window.at(p.suspect).event
		report.Subject = ev.Subject
		report.EventID = ev.ID
	}
}

// noteDuplicate has the next Resume compare p.suspect with the message at the sequence original, which a duplicate ack
// has named. That ack names no event, so the suspect must have been alone in flight. A message after p.last needs no
// note: the next Resume finds it in the tail.
func (p *Publisher) noteDuplicate(original uint64) {
	attributed := p.suspect != 0 && p.ended.alone()
	if attributed && original <= p.last {
		p.window.at(p.suspect).sameIDAt = original
	}
}

// oldestSent returns the ordinal of the oldest event in flight, 0 if there is none.
func (p *Publisher) oldestSent() uint64 {
	for i := p.window.stored + 1; i <= p.window.sent; i++ {
		if !p.window.at(i).done {
			return i
		}
	}
	return 0
}

// WakeWhen arranges the next wake-up of the loop: when everything in flight is acked, or a quarter if that lets the
// loop read or send more. It reports whether the loop may sleep, which it may not if there is something to collect
// already.
func (p *Publisher) WakeWhen() bool {
	e := p.epoch
	if e == nil {
		return true
	}
	if e.drained() {
		return e.failed.Load() == nil
	}
	at := e.sent
	waitsForRoom := p.window.sent < p.window.read || p.window.full()
	if waitsForRoom {
		flight := e.sent - e.counted
		at = e.counted + max(1, flight/4)
	}
	e.wakeAt.Store(at)
	return e.acked.Load() < at && e.failed.Load() == nil // an ack from before wakeAt was set has woken nobody
}

// AckDeadline returns when Collect has something to do even if no answer arrives; zero if nothing is in flight.
func (p *Publisher) AckDeadline() time.Time {
	e := p.epoch
	if e == nil || e.drained() {
		return time.Time{}
	}
	timeout := p.progress.Add(p.cfg.AckTimeout)
	if again := e.protocol.tendAt(p.progress); !again.IsZero() && again.Before(timeout) {
		return again
	}
	return timeout
}
