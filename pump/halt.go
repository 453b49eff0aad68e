package pump

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/relay/relay/finding"
	"github.com/relay/relay/outbox"
)

// HaltError ends Run at a transaction with poison events. Relay has stored the events before the first poison event,
// and has confirmed the transactions that are stored completely.
type HaltError struct {
	Origin      outbox.Origin
	Transaction string                // the value for --skip-event
	Events      []*outbox.PoisonError // the first poison events in their order; at most namedEvents
	Count       int                   // all poison events of the transaction, as far as it was read
	Partly      bool                  // relay did not read the transaction to its end
	Unparked    error                 // why relay could not park the first event; nil: relay was not to park it
}

const namedEvents = 10

func (e *HaltError) Error() string { return "halted at " + e.events() }

// events describes the poison events.
func (e *HaltError) events() string {
	first := e.Events[0]
	var b strings.Builder
	fmt.Fprintf(&b, "event id=%.200q subject=%.200q position %q: it can never be stored: %s",
		first.ID, first.Subject, outbox.FormatPosition(e.Origin, first.Position), first.Reason)
	if e.Count > 1 {
		fmt.Fprintf(&b, " (%d events of its transaction cannot", e.Count)
		for _, event := range e.Events[1:] {
			fmt.Fprintf(&b, "; id=%.200q: %s", event.ID, event.Reason)
		}
		if more := e.Count - len(e.Events); more > 0 {
			fmt.Fprintf(&b, "; and %d more", more)
		}
		b.WriteString(")")
	}
	if e.Partly {
		b.WriteString(" (its transaction was not read to its end: there may be more)")
	}
	if e.Unparked != nil {
		fmt.Fprintf(&b, " (it could not be parked: %s)", e.Unparked)
	}
	return b.String()
}

func (e *HaltError) Unwrap() error { return e.Events[0] }

// fix returns what to do, with the line for an operator who accepts that relay does not deliver these events.
func (e *HaltError) fix() string {
	return fmt.Sprintf("if such rows are normal for the application, the table needs another --column or --subject:\n"+
		"relay doctor  # proposes them, unless events were delivered with the present ones\n"+
		"if a limit of the stream is the cause, raise it; else leave out the events of this transaction that can never be stored:\n"+
		"relay run --skip-event '%s'  # if a supervisor runs relay, stop this one once the event is skipped\n"+
		"then correct their rows, and relay repair sends them", e.Transaction)
}

// judge takes the publisher's judgement of another event of the transaction.
func (e *HaltError) judge(err error) {
	if poison, is := errors.AsType[*outbox.PoisonError](err); is {
		e.add(poison)
	}
}

func (e *HaltError) add(event *outbox.PoisonError) {
	e.Count++
	if len(e.Events) < namedEvents {
		e.Events = append(e.Events, event)
	}
}

// refused takes the error of Publish. The relay leaves a poison event out, or halts at it.
func (l *leader) refused(work context.Context, err error, now time.Time) error {
	poison, is := errors.AsType[*outbox.PoisonError](err)
	if !is {
		return err
	}
	if l.halt == nil {
		if l.park(work, poison) {
			return nil
		}
		l.haltAt(poison, nil, now)
	}
	l.blocked = l.publisher.Flight() == 0
	return nil
}

// haltAt ends the relay at a poison event, once it has stored the events before and read the rest of the transaction.
func (l *leader) haltAt(poison *outbox.PoisonError, unparked error, now time.Time) {
	commit := poison.Position.CommitLSN
	halt := &HaltError{
		Origin: l.origin, Transaction: outbox.FormatTransaction(l.origin, poison.Position, poison.CommitTime),
		Partly: l.session.Transaction() == commit, Unparked: unparked,
	}
	halt.add(poison)
	for _, event := range l.publisher.Poison(commit) {
		if event.Position.Index > poison.Position.Index {
			halt.add(event)
		}
	}
	l.halted(&finding.Error{Code: finding.Halted, Err: halt, Fix: halt.fix()}, now)
}

// halted begins to drain because of an event that cannot be relayed.
func (l *leader) halted(err error, now time.Time) {
	l.halt = err
	l.log.Error("draining, then stopping", "code", finding.Halted, "reason", err)
	l.beginDrain(now)
}

// surveying returns the halt while the relay reads the rest of its transaction, only to name all poison events in it.
func (l *leader) surveying() *HaltError {
	if halt, is := errors.AsType[*HaltError](l.halt); is && halt.Partly {
		return halt
	}
	return nil
}
