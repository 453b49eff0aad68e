package pump

import (
	"errors"
	"time"

	"github.com/relay/relay/outbox"
	"github.com/relay/relay/replication"
)

// wait ends a turn of the loop: it reads from PostgreSQL until a message arrives, the loop is woken, or its next
// deadline has come. While no event may be read, it only waits.
func (l *leader) wait(now time.Time) error {
	maySleep := l.publisher.WakeWhen() // asks for a wake-up by the broker's responses
	if !maySleep {
		return nil // there are some to collect already
	}
	until := l.deadline(now)
	if l.mustPause() {
		l.paused = true
		l.idle(until)
		return nil
	}
	if woken := l.gatherRows(now); woken {
		return nil
	}
	if l.paused {
		l.paused = false
		l.session.Resumed() // the pause was no silence of the server
	}
	return l.read(until)
}

// gatherRows lets more rows arrive before the next read while many arrive, which saves wake-ups. It reports true if
// somebody wakes the loop meanwhile; otherwise it notes that the read begins.
func (l *leader) gatherRows(now time.Time) (woken bool) {
	readAt := l.gather.next()
	if now.Before(readAt) && !l.session.Buffered() {
		if l.idle(readAt) {
			return true
		}
		now = readAt
	}
	l.gather.begin(now)
	return false
}

// mustPause reports whether the session must stay unread for now.
func (l *leader) mustPause() bool {
	switch {
	case l.rowAwaitsCheck: // the next row cannot be decoded before a check of the catalog
		return true
	case l.verifier.task != nil: // nothing may pass a streamed commit while its subtransactions are checked (I1)
		return true
	case l.surveying() != nil: // the rest of a halted transaction is only judged, and needs no room in the window
		return false
	}
	return l.drains() || l.publisher.Full()
}

// idle waits until a time, and reports true if somebody wakes the loop before.
func (l *leader) idle(until time.Time) (woken bool) {
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case <-l.awake:
		return true
	case <-timer.C:
		return false
	}
}

// deadline returns the time of the loop's next task, if nothing wakes it before.
func (l *leader) deadline(now time.Time) time.Time {
	at := l.reportAt
	if l.check == nil && l.checkAt.Before(at) { // the end of a running check wakes the loop
		at = l.checkAt
	}
	if l.confirmable() { // otherwise the end of the confirm delay changes nothing
		at = soonerIfSet(at, l.delay.Next())
	}
	at = soonerIfSet(at, l.publisher.AckDeadline())
	at = soonerIfSet(at, l.drainUntil)
	at = soonerIfSet(at, l.nextPoll())
	if l.awaitsAttempt() && l.resume.at.Before(at) {
		at = l.resume.at
	}
	return soonerIfSet(at, l.yieldAt())
}

// soonerIfSet returns other if it is not zero and comes before at, and otherwise at.
func soonerIfSet(at, other time.Time) time.Time {
	if !other.IsZero() && other.Before(at) {
		return other
	}
	return at
}

// mostReads bounds the messages that are read before the loop checks everything else.
const mostReads = 256

// read waits for a message from PostgreSQL until the deadline, and then reads on while more have arrived and the window
// has room. It tells the watermark of each message. An event is decoded straight into the window's next place
// (publisher.Next), and joins the window with Admit.
func (l *leader) read(deadline time.Time) error {
	l.reading.Store(true) // before takeWake, so that no call of wake is lost between the two
	defer l.reading.Store(false)
	if l.takeWake() {
		return nil
	}
	for range mostReads {
		m, err := l.session.Next(deadline, l.publisher.Next())
		if err != nil {
			return l.readFailed(err)
		}
		if m.Kind != replication.None {
			l.heardAgain()
		}
		switch m.Kind {
		case replication.Begin:
			l.watermark.Begin()
		case replication.Event:
			if halt := l.surveying(); halt != nil { // the relay halts, and only looks for further poison events
				halt.judge(l.publisher.Judge(l.publisher.Next()))
				continue
			}
			l.watchID(l.publisher.Next())
			l.watchOrder(l.publisher.Next())
			l.watermark.Event()
			l.gather.add(l.publisher.Next().Size())
			l.publisher.Admit()
		case replication.Commit:
			l.watermark.Commit(m.EndLSN)
			l.reached(m.EndLSN)
			if halt := l.surveying(); halt != nil {
				halt.Partly = false // the halted transaction is read to its end
				return nil
			}
		case replication.Keepalive:
			l.watermark.Keepalive(m.WALEnd)
			l.reached(m.WALEnd)
			l.caughtUp = true
		case replication.None:
			return l.silent(time.Now())
		case replication.Other:
		}
		if !l.session.Buffered() || l.publisher.Full() {
			return nil
		}
	}
	return nil
}

// readFailed handles an error of Session.Next. It returns the error, which ends the session, except in these cases:
//   - A row's table is not known yet: the loop waits for a check of the catalogue.
//   - A streamed commit has subtransactions: verify checks them in the loop's next turn.
//   - A streamed transaction cannot be delivered: the relay drains, and reconnects without streaming.
//   - A row of an outbox table cannot be decoded: the relay stores the events before it, and ends.
func (l *leader) readFailed(err error) error {
	if errors.Is(err, outbox.ErrUnresolved) {
		l.awaitCatalogue()
		return nil
	}
	if errors.Is(err, replication.ErrUnverified) {
		return nil
	}
	if cause, is := errors.AsType[*replication.StreamingError](err); is {
		l.fallBack("xid", cause.XID, "reason", cause.Reason)
		l.reconnect(time.Now())
		return nil
	}
	if _, undecodable := errors.AsType[*outbox.TableError](err); undecodable {
		if l.halt == nil {
			l.halted(withColumnFix(err, l.cfg.Slot), time.Now())
		}
		return nil
	}
	return err
}
