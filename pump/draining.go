package pump

import (
	"context"
	"errors"
	"time"

	"github.com/relay/relay/finding"
)

// drains reports whether the relay reads no more events.
func (l *leader) drains() bool { return !l.drainUntil.IsZero() }

// stops reports whether the relay ends when it has drained.
func (l *leader) stops() bool { return l.drains() && !l.reconnects }

// reconnect drains as for a stop, and then lets a new session follow.
func (l *leader) reconnect(now time.Time) {
	l.drainUntil = now.Add(l.cfg.DrainTimeout)
	l.reconnects = true
}

// askedToStop begins to drain when ctx has ended.
func (l *leader) askedToStop(ctx context.Context, now time.Time) {
	if ctx.Err() != nil && !l.stops() {
		events, _ := l.publisher.Pending()
		l.log.Info("stopping: storing the pending events", "cause", context.Cause(ctx), "events_waiting", events)
		l.beginDrain(now)
	}
}

func (l *leader) beginDrain(now time.Time) {
	l.drainUntil = now.Add(l.cfg.DrainTimeout)
	l.reconnects = false
	l.setState(StateDraining, l.Status().WaitingFor)
}

// draining finishes the session of a draining relay once it has nothing left to wait for, and then reports true. The
// error says why the relay has drained: errReconnect to change the protocol, a *FinalError for a halt, nil for a stop.
func (l *leader) draining(now time.Time) (bool, error) {
	if !l.drains() || !l.drained(now) {
		return false, nil
	}
	l.confirmLast(now)
	l.publishStatus()
	if l.reconnects {
		return true, errReconnect
	}
	l.log.Info("stopped", "confirmed_lsn", l.session.Confirmed())
	if l.halt == nil {
		return true, nil
	}
	if halt, is := errors.AsType[*HaltError](l.halt); is {
		l.halt = halt.explained() // by now it has the causes from the rest of the transaction
	}
	return true, &FinalError{l.halt}
}

// confirmLast sends the session's last confirmation, without waiting for the confirm delay; the next session reads the
// rest from the slot. It only logs a failure.
func (l *leader) confirmLast(now time.Time) {
	if l.confirmable() {
		l.delay.Flush()
		l.session.Confirm(l.replicated(l.delay.Low(now)))
	}
	if err := l.session.Flush(now); err != nil {
		l.log.Warn("the last confirmation did not reach PostgreSQL: the next relay finds the events in the stream",
			"code", finding.ConfirmationLost, "reason", err)
	}
}

// drained reports whether a draining relay has nothing left to wait for. It logs why, if it then leaves events behind
// that it could otherwise have stored.
func (l *leader) drained(now time.Time) bool {
	inTime := now.Before(l.drainUntil) // the drain timeout has not passed
	// Even without pending events, the last confirmation can wait for receipts or for a poll of the standbys.
	confirmationWaits := l.gated || l.awaitsPoll(l.watermark.Low())
	// At a poison event, the relay also reads the rest of the transaction (surveying), to name all such events.
	if inTime && (confirmationWaits || l.surveying() != nil) {
		return false
	}
	events, _ := l.publisher.Pending()
	if events == 0 || l.atPoison { // atPoison: the next event is poison, and all before it are stored
		return true
	}
	// Without a broker, a relay that does not halt stops at once: another relay may have a better network.
	if l.halt == nil && l.resume.unreachable {
		l.log.Warn("no broker: the next relay sends the pending events",
			"code", finding.EventsLeft, "events_left", events)
		return true
	}
	if inTime {
		return false
	}
	l.log.Warn("the drain timeout has passed: the next relay sends the pending events",
		"code", finding.EventsLeft, "events_left", events)
	return true
}
