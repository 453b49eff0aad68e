package pump

import (
	"context"
	"errors"
	"fmt"
	"slices"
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

// namedEvents is how many poison events of one transaction an error or the log names. The others are only counted,
// unless their rows are gone: see logLeftOut.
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

func (e *HaltError) explained() error {
	return &finding.Error{Code: finding.Halted, Err: e, Fix: e.fix()}
}

// fix returns the advice for a halt, one step a line: first how to remove the causes, as far as relay knows a way, and
// then the --skip-event command, for an operator who accepts that relay does not deliver these events.
func (e *HaltError) fix() string {
	var steps []string
	curable := true        // each event has a fix that lets the stream store it as it is
	layoutMayHelp := false // some event has none, and a part of it breaks a rule: another layout might avoid that
	for _, event := range e.Events {
		curable = curable && event.Fix != ""
		if event.Fix == "" && event.Part != "" {
			layoutMayHelp = true
		}
		if event.Fix != "" && !slices.Contains(steps, event.Fix) {
			steps = append(steps, event.Fix)
		}
	}
	skip := "leave out the events of this transaction that can never be stored:"
	switch {
	case curable:
		steps = append(steps, "relay run  # unless a supervisor starts it", "or "+skip)
	case layoutMayHelp:
		steps = append(steps, "if such rows are normal for the application, the table needs another --column or --subject:",
			"relay doctor  # proposes them, unless events were delivered with the present ones", "otherwise "+skip)
	default:
		steps = append(steps, "unless you can remove the cause in NATS, "+skip)
	}
	return strings.Join(append(steps,
		"relay run --skip-event '"+e.Transaction+"'  # if a supervisor runs relay, stop this one once the event is skipped",
		"then correct their rows, and relay repair sends them, after later events; an event whose row is deleted is lost"), "\n")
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

// refused handles an error of Publish. At a poison event it begins to park the event, or else to halt at it, and
// returns nil. It returns any other error. While the relay halts, each Publish fails at that event again, and refused
// sets l.atPoison once the events before it are acked, which lets the drain end.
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
	l.atPoison = l.publisher.Flight() == 0
	return nil
}

// haltAt begins to halt at a poison event: it builds the HaltError, with the later poison events of that transaction
// that are in the window, and starts to drain. The relay ends once it has stored the events before, and has read the
// rest of the transaction. parkErr is why parking the event failed, nil if the relay was not to park it.
func (l *leader) haltAt(poison *outbox.PoisonError, parkErr error, now time.Time) {
	commit := poison.Position.CommitLSN
	halt := &HaltError{
		Origin:      l.origin,
		Transaction: outbox.FormatTransaction(l.origin, poison.Position, poison.CommitTime),
		Partly:      l.session.Transaction() == commit, // the session has not read its commit yet
		Unparked:    parkErr,
	}
	halt.add(poison)
	for _, event := range l.publisher.Poison(commit) {
		if event.Position.Index > poison.Position.Index {
			halt.add(event)
		}
	}
	l.halted(halt.explained(), now)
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
